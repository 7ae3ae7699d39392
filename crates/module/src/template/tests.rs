use super::*;
use crate::Package;
use std::fs;

mod scripts;

/// The value that the list shows, so that people can type what they read.
fn sample(word: &Word) -> String {
    word.example().replace("@NAME@", "app")
}

/// Goal: every template is a good module with the values that the list shows. Method: fill, pack, read as the daemon does.
#[test]
fn every_template_makes_a_good_module() {
    assert!(ALL.len() >= 2);
    for template in ALL {
        let place = tempfile::tempdir().unwrap();
        for (path, text) in template.filled(sample) {
            let path = place.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let bytes = Package::pack(place.path()).unwrap();
        let files = template.filled(sample);
        let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
        assert_eq!(Package::pack_files(&files.collect()).unwrap(), bytes);
        let package =
            Package::read(&bytes).unwrap_or_else(|error| panic!("{}: {error}", template.name));
        assert_eq!(
            package.notices(),
            [],
            "{}: all has an effect",
            template.name
        );
        let configuration = package.configuration();
        assert_eq!(template.mode(), configuration.mode, "{}", template.name);
        // A virtual machine takes its own address along.
        let addresses =
            usize::from(configuration.mode != crate::Mode::Light && template.name != "vm");
        assert_eq!(
            configuration.addresses().len(),
            addresses,
            "{}",
            template.name
        );
        for directory in &configuration.rfs.directories {
            let usual = match template.name {
                "sqlserver" => "/var/opt/mssql",
                _ => "/srv/app",
            };
            assert_eq!(directory.to_str(), Some(usual), "{}", template.name);
        }
    }
}

/// Goal: nobody must read a template to use it.
#[test]
fn every_template_says_what_it_is_for_and_what_its_words_mean() {
    for template in ALL {
        let name = template.name;
        assert!(
            template.about().ends_with('.'),
            "{name}: {}",
            template.about()
        );
        let preparation = template.preparation(Family::Debian, sample);
        let rhel = template.preparation(Family::Rhel, sample);
        assert!(
            !rhel.contains("apt-get") && !preparation.contains("dnf"),
            "{name}"
        );
        for step in ["install", "systemctl disable", "mkdir -p /srv/app", "%"] {
            assert_eq!(
                rhel.contains(step),
                preparation.contains(step),
                "{name}: {step}"
            );
        }
        let has_directory = template.words().iter().any(|word| word.name == "DIR");
        assert!(!preparation.is_empty(), "{name}");
        assert_eq!(
            preparation.contains("mkdir -p /srv/app"),
            has_directory,
            "{name}: {preparation}"
        );
        assert!(!preparation.contains('%'), "{name}: {preparation}");
        let words = template.words();
        let macros = template.configuration().matches("<macro ").count();
        assert_eq!(
            words.len(),
            macros,
            "{name}: each macro has a line and a comment"
        );
        for word in words {
            assert!(
                !word.example().is_empty(),
                "{name}: {} needs \"such as\"",
                word.name
            );
        }
    }
}

/// Goal: a value reaches the module as it was typed, whatever characters it has.
#[test]
fn values_with_special_characters_arrive() {
    let odd = "/srv/a&b\"<c>'d";
    let template = Template::named("mirror").unwrap();
    let files = template.filled(|word| match word.name {
        "DIR" => odd.to_owned(),
        _ => sample(word),
    });
    let (_, text) = files
        .iter()
        .find(|(path, _)| *path == CONFIGURATION)
        .unwrap();
    let (configuration, _) = crate::Configuration::read(text.as_bytes()).unwrap();
    assert_eq!(configuration.rfs.directories[0].to_str(), Some(odd));
}

/// In the coreutils of Ubuntu 26.04, `sync FILE` is a global sync, which does not reach a FUSE mount.
#[test]
fn scripts_sync_files_with_an_option() {
    for template in ALL {
        for (path, text) in template.files {
            assert!(!text.contains("sync \""), "{}/{path}", template.name);
        }
    }
}

#[test]
fn regression_no_macro_is_expanded_in_a_value() {
    let odd = "/srv/%PORT%/%ADDRESS%/%UNKNOWN%";
    for address in ["10.0.0.100", "none"] {
        let filling = Filling {
            template: Template::named("nginx").unwrap(),
            module: "web",
            set: [("DIR", odd), ("ADDRESS", address)]
                .map(|(word, value)| (word.to_owned(), value.to_owned()))
                .into(),
        };
        let files = filling.files().unwrap();
        let (_, text) = files
            .iter()
            .find(|(path, _)| *path == CONFIGURATION)
            .unwrap();
        let (configuration, _) = crate::Configuration::parse(text).unwrap();
        assert_eq!(configuration.rfs.directories[0].to_str(), Some(odd));
        assert!(filling.preparation(Family::Debian).contains(odd));
    }
}
