use super::*;

#[test]
fn passwords_are_removed_wherever_they_occur() {
    let mut scrubber = Scrubber::default();
    scrubber.secrets.learn_variable("DbPass", "a\"b&c");
    scrubber.secrets.learn_variable("PW", "on");
    scrubber.secrets.learn_variable("PORT", "5432");
    scrubber.secrets.learn_file("<macro value='x&lt;yz' name='API_KEY'/>\nexport PGPASSWORD='two words'\nsecret=\"$(cat f)\"\nTOKEN=words-too");
    for (text, expected) in [
        ("mysql -pa\"b&c -P 5432", "mysql -p# -P 5432"),
        (
            r#"line="a\"b&c" arg="a&quot;b&amp;c""#,
            r##"line="#" arg="#""##,
        ),
        ("on second", "# second"),
        ("é x<yz é $(cat f)", "é # é $(cat f)"),
        ("two words-too", "#"),
        (
            "<!-- <var name=\"OLD_PASSWD\" value=\"é 1\"/> -->",
            "<!-- <var name=\"OLD_PASSWD\" value=\"#\"/> -->",
        ),
        (
            "--password=new1 author=marie {\"token\": \"t 1\"}",
            "--password=# author=marie {\"token\": \"#\"}",
        ),
        (
            "pg://app:p@ss@db:5432/x Bearer abc",
            "pg://app:#@db:5432/x Bearer #",
        ),
        (
            "a\n-----BEGIN EC PRIVATE KEY-----\nAA\n-----END EC PRIVATE KEY-----\nb",
            "a\n#\nb",
        ),
        (
            "AA\n-----END PRIVATE KEY-----\nb\n-----BEGIN PRIVATE KEY-----\nAA",
            "#\nb\n#",
        ),
    ] {
        assert_eq!(scrubber.text(text), expected.replace('#', "[removed]"));
    }
    let mut json = serde_json::json!({"lines": ["a\"b&c", 1]});
    scrubber.json(&mut json);
    assert_eq!(json.to_string(), r#"{"lines":["[removed]",1]}"#);
}

#[test]
fn each_name_and_address_has_one_alias() {
    let mut names = Names::default();
    ["db", "db-2"]
        .iter()
        .for_each(|name| names.learn("server", name));
    let mut scrubber = Scrubber {
        names: Some(names),
        ..Scrubber::default()
    };
    let harmless = "14:02:07.5 node::agent::add tcp.http mount.rs 0.1.0 mariadb é";
    for (text, expected) in [
        ("DB-2 hears /srv/db/x", "server-2 hears /srv/server-1/x"),
        (
            "10.0.1.1:9453, ip.10.0.1.10 and 10.0.1.1.",
            "address-1:9453, ip.address-2 and address-1.",
        ),
        (
            "[fd00::1]:9453 fd00::1: addr:fd00::1 02:00:5e:10:00:01",
            "[address-3]:9453 address-3: addr:address-3 address-4",
        ),
        ("db.example.com, ops@example.fr.", "address-5, address-6."),
        (harmless, harmless),
    ] {
        assert_eq!(scrubber.text(text), expected);
    }
}

#[test]
fn passwords_in_commands_and_headers_are_removed() {
    let mut scrubber = Scrubber::default();
    scrubber
        .secrets
        .learn_file("PASSWORD=hunter2; export PASSWORD");
    for (text, expected) in [
        ("tried hunter2 twice", "tried # twice"),
        ("db --password other --port 1", "db --password # --port 1"),
        ("db --password --port 1", "db --password --port 1"),
        (
            "-H 'Authorization: Basic YQ==' x",
            "-H 'Authorization: #' x",
        ),
    ] {
        assert_eq!(scrubber.text(text), expected.replace('#', "[removed]"));
    }
}

#[test]
fn regression_values_that_may_be_passwords_are_in_neither_settings_nor_logs() {
    let settings = module::Redacted::of(
        r#"<safe><!-- QuinceComment --><macro name="PORT" value="5432"/><macro name="X" value="QuinceMacro"/>
        <var name="CONNECT" value="system/QuinceOracle@ORCL"/><var name="PORT" value="%PORT%"/><to port="%PORT%"/>
        <custom exec="probe" arg="mysqladmin -pQuinceMysql %X%" novel="QuinceNovel"/><failover>QuinceText</failover></safe>"#,
    );
    assert!(!settings.text.contains("Quince"), "{}", settings.text);
    for kept in [
        r#"value="5432""#,
        r#"value="%PORT%""#,
        r#"exec="probe" arg="[removed]""#,
    ] {
        assert!(settings.text.contains(kept), "{}", settings.text);
    }
    let mut scrubber = Scrubber::default();
    scrubber.secrets.learn_removed(&settings);
    assert_eq!(
        scrubber.text("mysqladmin 5432: QuinceMysql QuinceOracle QuinceMacro"),
        "mysqladmin 5432: [removed] [removed] [removed]"
    );
}
