//! Replaces the scripts of the template `vm` with `<guest>`. They start a transient domain, whose changes libvirt does not keep.

/// The file in the replicated directory from which the scripts start a domain, and from which `<guest>` defines it once.
pub const DEFINITION: &str = "domain.xml";
/// The files that `<guest>` replaces.
pub const SCRIPTS: [&str; 6] = [
    "bin/check_machine",
    "bin/common",
    "bin/plug_card",
    "bin/prestart",
    "bin/start_prim",
    "bin/stop_prim",
];

/// The `configuration` of such a module with `<guest>` instead of its checker. `None` if it is of another kind.
#[must_use]
pub fn with_guest(configuration: &str, module: &str) -> Option<String> {
    let (before, after) = configuration.split_once(r#"exec="check_machine""#)?;
    let text = [before.rsplit_once('<')?.0, after.split_once("/>")?.1]
        .concat()
        .replace("    <check></check>\n", "");
    let (before, after) = text.rsplit_once("</service>")?;
    Some(format!(
        "{before}  <guest name=\"{module}\" stoptimeout=\"%GRACE%\"/>\n  </service>{after}"
    ))
}
