use api::peer::v1::SavedTrees;
use consensus::state::Document;

use super::*;

/// The bytes are a sample of the stored document: installation 9 has the tree `/t` in set 7 on server 1.
#[test]
fn a_recorded_tree_raises_an_alert_unless_its_server_reports_that_it_is_gone() {
    let mut scene = Scene::well();
    let state = &mut scene.story.state;
    state.modules.get_mut(&db()).unwrap().installation = 9;
    let document = Document {
        version: 1,
        content: b"\x0a\x0e\x08\x09\x10\x01\x1a\x08\x08\x07\x10\x01\x1a\x02/t".to_vec(),
    };
    state.documents.insert(SAVED_TREES.to_owned(), document);
    assert_eq!(
        scene.look(0),
        "at_risk: writes to db that s1 acknowledged are no longer served; they are saved on s1 in /t | at_risk | writes_diverged:db:s1:7!"
    );
    scene.has_majority = false;
    assert!(scene.look(0).contains("writes_diverged:db:s1:7!"));
    scene.has_majority = true;
    scene.says(S1, Prim, Ready).saved = Some(SavedTrees::default());
    assert_eq!(scene.look(0), "ready: all is well | ready |");
}
