//! Paths stay text, whatever characters they have and however long they are.

use crate::health::{START, Site};

#[test]
#[ignore = "needs a lab"]
fn regression_an_added_path_is_replicated_as_typed_or_refused() {
    let site = Site::with("", "", START);
    site.shell("s1", r#"odd=$(printf 'new\nline'); mkdir "$odd" %NAME%; echo kept | tee "$odd/file" %NAME%/file
        ! skcli module add web --dir "$PWD/$odd" --yes 2>error && grep 'control characters' error && test ! -e 'new line'"#);
    site.shell("s1", "skcli module add web --dir $PWD/%NAME% --yes");
    site.until("s2", "grep -s kept %NAME%/file");
}
