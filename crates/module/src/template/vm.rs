//! Replaces the scripts of the template `vm` with `<guest>`. Up to 0.4, they started a transient domain, whose changes libvirt does not keep.

/// The file in the replicated directory from which those scripts start a domain, and from which `<guest>` defines it once.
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

#[test]
fn the_template_becomes_a_package_with_a_guest() {
    let filling = super::Filling {
        template: super::Template::named("vm").unwrap(),
        module: "erp",
        set: vec![("BRIDGE".to_owned(), "none".to_owned())],
    };
    let mut files = filling.files().unwrap();
    files.retain(|it| !SCRIPTS.contains(&it.0));
    let [(name, text)] = &files[..] else {
        panic!("{files:?}")
    };
    let has_machine_state = |text: &str| {
        crate::Configuration::parse(text)
            .unwrap()
            .0
            .has_machine_state()
    };
    assert!(!has_machine_state(text));
    assert!(has_machine_state(
        &text.replace(r#""TPM" value="no""#, r#""TPM" value="yes""#)
    ));
    let text = with_guest(text, "erp").unwrap();
    assert!(has_machine_state(&text));
    let package = crate::Package::read(
        &crate::Package::pack_files(&[(*name, text.as_bytes())].into()).unwrap(),
    )
    .unwrap();
    assert_eq!(package.configuration().guest.as_ref().unwrap().name, "erp");
    assert_eq!(with_guest(&text, "erp"), None);
}
