//! The template `service` guards, fences and checks its unit through `<systemd>`. Its scripts remain, because they refuse a one-shot unit, and
//! suffice for the units that this element refuses, such as a target or `docker`.

const CHECKER_END: &str = "</errd>";

/// Replaces the checker in `configuration`, if `unit` allows it.
pub(super) fn use_systemd(configuration: &mut String, unit: &str) {
    if crate::unit_name(unit).is_some_and(|it| !crate::is_system_unit(&it))
        && let Some((begin, end)) = configuration
            .find("<errd")
            .zip(configuration.find(CHECKER_END))
    {
        let element = r#"<systemd><unit name="%UNIT%" check="on"/></systemd>"#;
        configuration.replace_range(begin..end + CHECKER_END.len(), element);
    }
}

#[cfg(test)]
mod tests {
    use crate::Configuration;
    use crate::template::{Filling, Template};

    #[test]
    fn a_unit_is_guarded_unless_it_cannot_be_blocked() {
        for (unit, guarded) in [("nginx", 1), ("shop.target", 0), ("docker", 0)] {
            let set = [("UNIT", unit), ("ADDRESS", "10.0.0.100")]
                .map(|(word, value)| (word.to_owned(), value.to_owned()));
            let filling = Filling {
                template: Template::named("service").unwrap(),
                module: "app",
                set: set.into(),
            };
            let mut files = filling.files().unwrap();
            let (configuration, _) =
                Configuration::read(files.pop().unwrap().1.as_bytes()).unwrap();
            assert_eq!(configuration.units.names.len(), guarded, "{unit}");
        }
    }
}
