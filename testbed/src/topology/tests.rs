use super::*;

#[test]
fn built_in_topologies_make_configurations_without_notices() {
    for (name, _) in BUILT_IN {
        let topology = Topology::load(name).unwrap();
        assert_eq!(topology.name, name);
        for each in &topology.modules {
            let files = topology.package(each, Path::new("/srv"));
            let (configuration, notices) = module::Configuration::parse(&files[0].text).unwrap();
            assert!(notices.is_empty(), "{name}: {notices:?}");
            assert_eq!(configuration.addresses(), [each.address()]);
            assert_eq!(configuration.service.default_primary, each.home);
        }
    }
}

#[test]
fn each_mistake_is_named() {
    let table = [
        (r#""name": "s2""#, r#""name": "s1""#, "s1 is listed twice"),
        (r#""name": "s2""#, r#""name": "client""#, "reserved"),
        (r#"["s1", "s4"]"#, r#"["s1", "s1"]"#, "server s1 twice"),
        (r#"["s1", "s4"]"#, r#"["s1", "s9"]"#, "does not exist"),
        (r#"["s1", "s4"]"#, r#"["s1", "w"]"#, "on the witness"),
        (r#"["s1", "s4"]"#, r#"["s1"]"#, "exactly two"),
        (r#""home": "s1""#, r#""home": "s2""#, "none of its servers"),
        (r#""home": "s1""#, r#""depends_on": ["mail"]"#, "before it"),
        (r#""host": 111"#, r#""host": 4"#, "same host number"),
        (r#""host": 111"#, r#""host": 200"#, "from 1 to 199"),
        ("8111", "8112", "its own port"),
        ("8111", "9453", "reserved"),
        ("mail", "shop", "shop is listed twice"),
        ("mail", "../mail", "is no name"),
        (r#""members""#, r#""store": true, "members""#, "two servers"),
        ("home", "house", "unknown field"),
    ];
    for (right, wrong, words) in table {
        let text = include_str!("../../topologies/n-1.json").replace(right, wrong);
        let said = Topology::parse(&text).unwrap_err().to_string();
        assert!(said.contains(words), "{wrong}: {said}");
    }
    let mut crowded = Topology::load("n-1").unwrap();
    crowded.modules = vec![crowded.modules[0].clone(); 195];
    let said = crowded.validate().unwrap_err().to_string();
    assert!(said.contains("194 free"), "{said}");
}
