//! Paths stay text, whatever characters they have and however long they are.

use crate::health::Site;
use crate::watcher::site;

#[test]
#[ignore = "needs a lab"]
fn regression_an_added_path_is_replicated_as_typed_or_refused() {
    let site = site();
    site.shell("s1", r#"odd=$(printf '/srv/new\nline'); mkdir "$odd" /srv/%NAME%; echo kept | tee "$odd/file" /srv/%NAME%/file
        ! skcli module add web --dir "$odd" --yes 2>error && grep 'control characters' error && test ! -e '/srv/new line'"#);
    site.shell("s1", "skcli module add web --dir /srv/%NAME% --yes");
    site.until("s2", "grep -s kept /srv/%NAME%/file");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_printed_command_creates_the_directory_and_a_deep_tree_is_found() {
    let site = Site::empty();
    let install = r#"mkdir -p odd/conf
        echo "<safe><service mode='mirror'><rfs><replicated dir='$PWD/my files'/></rfs></service></safe>" >odd/conf/userconfig.xml
        skcli module install odd --servers s1,s2"#;
    for server in ["s1", "s2"] {
        let next = site.shell("s1", &format!("{install} 2>&1 | sed -n 's/^ *next: //p'"));
        site.shell(server, &next);
    }
    // Its only file is deeper than PATH_MAX.
    let descend = "import os\nos.chdir('my files')\nfor _ in range(110): os.makedirs('d' * 40, exist_ok=True); os.chdir('d' * 40)";
    site.shell(
        "s1",
        &format!("/usr/bin/python3 -c \"{descend}\nopen('bottom', 'w').write('deep')\"; {install}"),
    );
    site.run("module promote odd --server s1 --wait 50");
    site.run("module second odd --server s2 --wait 50");
    site.run("module switchover odd --wait 50");
    site.shell(
        "s2",
        &format!("/usr/bin/python3 -c \"{descend}\nassert open('bottom').read() == 'deep'\""),
    );
}
