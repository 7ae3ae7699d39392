//! Checkers and rules in plain words.

use super::seconds;
use module::{
    Action, Checker, Condition, Operand, Probe, ProcessProbe, ResourceState, Rule, When, Which,
};

/// `tcp.web: port 80 of 10.0.0.1 accepts connections; every 10 s on the primary`
pub(super) fn checker(checker: &Checker) -> String {
    let Checker {
        resource,
        when,
        probe,
        interval,
        ..
    } = checker;
    let rhythm = match probe {
        Probe::Custom { .. } => "it runs".to_owned(),
        _ => format!("every {}", seconds(*interval)),
    };
    format!("{resource}: {}; {rhythm} {}", up(probe), place(*when))
}

/// `p_gw: when ping.gw is down for 15 s, this server does not lead until that ends`
pub(super) fn rule(rule: &Rule) -> String {
    let condition = condition(&rule.condition);
    let time = if rule.holds_for.is_zero() {
        String::new()
    } else {
        format!(" for {}", seconds(rule.holds_for))
    };
    let action = consequence(&rule.action);
    format!("{}: when {condition}{time}, {action}", rule.label)
}

/// What is true while the resource is up.
fn up(probe: &Probe) -> String {
    match probe {
        Probe::Tcp {
            host,
            port,
            protocol: Some(_),
            ..
        } => format!("port {port} of {host} responds to a request"),
        Probe::Tcp { host, port, .. } => format!("port {port} of {host} accepts connections"),
        Probe::Ping { host } => format!("{host} responds to ping"),
        Probe::Interface {
            name: Some(name), ..
        } => format!("{name} has a link"),
        Probe::Interface {
            address: Some(address),
            ..
        } => format!("the interface in the subnet of {address} has a link"),
        Probe::Interface { .. } => "the interface has a link".to_owned(),
        Probe::Address { address } => format!("no other machine has {address}"),
        Probe::OwnAddress { address } => format!("its server has {address}"),
        Probe::Connections { address } => format!("the connections of {address} are counted"),
        Probe::Mount { path } => format!("{} responds", path.display()),
        Probe::Path { path } => format!("{} exists at startup", path.display()),
        Probe::Custom { program, .. } => format!("bin/{program} reports up"),
        Probe::Module { name, host, .. } => match host {
            Some(host) => format!("module {name} runs on {host}"),
            None => format!("module {name} runs on this server"),
        },
        Probe::SplitBrain { hosts } => format!("one of {} responds to ping", hosts.join(", ")),
        Probe::Process(process) => processes(process),
        Probe::Test(_) => "the application passes its test".to_owned(),
        Probe::Unit { name } => format!("systemd runs {name}"),
    }
}

fn processes(probe: &ProcessProbe) -> String {
    let count = match (probe.at_least, probe.at_most) {
        (0, None) => "there is any number of processes".to_owned(),
        (1, None) => "there is a process".to_owned(),
        (least, None) => format!("there are {least} or more processes"),
        (least, Some(most)) => format!("there are {least} to {most} processes"),
    };
    let name = match &probe.name_regex {
        Some(expression) => format!("matching {expression}"),
        None => probe.name.clone(),
    };
    let arguments = match &probe.argument_regex {
        Some(expression) => format!(" with arguments matching {expression}"),
        None => String::new(),
    };
    format!("{count} {name}{arguments}")
}

fn place(when: When) -> &'static str {
    match when {
        When::Pre => "in all states",
        When::Prim => "on the primary",
        When::Second => "on the secondary",
        When::Both => "on both servers",
        When::Sec => "on the secondary, and on a primary without one",
    }
}

fn condition(condition: &Condition) -> String {
    match condition {
        Condition::Equal(left, right) => comparison(left, right, "is"),
        Condition::Different(left, right) => comparison(left, right, "is not"),
        Condition::Not(inner) => format!("not ({})", self::condition(inner)),
        Condition::And(left, right) => format!("{} and {}", side(left), side(right)),
        Condition::Or(left, right) => format!("{} or {}", side(left), side(right)),
    }
}

/// Words do not say which of "and" and "or" binds tighter, so parentheses do.
fn side(part: &Condition) -> String {
    match part {
        Condition::And(..) | Condition::Or(..) => format!("({})", condition(part)),
        Condition::Equal(..) | Condition::Different(..) | Condition::Not(_) => condition(part),
    }
}

fn comparison(left: &Operand, right: &Operand, verb: &str) -> String {
    match (left, right) {
        (Operand::State(state), other) => format!("{} {verb} {}", operand(other), word(*state)),
        (one, other) => format!("{} {verb} {}", operand(one), operand(other)),
    }
}

fn operand(operand: &Operand) -> String {
    let (is_remote, class, which) = match operand {
        Operand::State(state) => return word(*state).to_owned(),
        Operand::Resource {
            is_remote,
            class,
            which,
        } => (is_remote, class, which),
    };
    let name = match which {
        Which::One(id) => format!("{class}.{id}"),
        Which::Any => format!("any {class}"),
        Which::All => format!("every {class}"),
    };
    if *is_remote {
        format!("{name} of the other server")
    } else {
        name
    }
}

fn word(state: ResourceState) -> &'static str {
    match state {
        ResourceState::Init => "not checked yet",
        ResourceState::Up => "up",
        ResourceState::Down => "down",
        ResourceState::Unknown => "unknown",
    }
}

fn consequence(action: &Action) -> String {
    match action {
        Action::Restart => "the application is restarted on its server".to_owned(),
        Action::StopStart => {
            "the secondary takes over; without one the application is restarted".to_owned()
        }
        Action::Wait => "this server cannot be primary while that lasts".to_owned(),
        Action::Stop => "the module is stopped on this server".to_owned(),
        Action::Swap => "the module switches over".to_owned(),
        Action::RestartServices(names) => format!("the scripts restart {}", names.join(", ")),
        Action::Handler(program) => format!("bin/{program} is run"),
    }
}

#[cfg(test)]
mod tests {
    use module::Configuration;

    /// Goal: an operator who does not know the language of rules reads what will happen.
    #[test]
    fn checkers_and_rules_are_sentences() {
        let text = r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs><user/>
            <errd polltimer="10"><proc name="postgres" class="prim" action="restart"/></errd>
            <check><ping ident="gw"><to addr="10.0.0.1"/></ping></check>
            <failover><![CDATA[
              a: if (down == remote.ping.gw && !(proc.? == up || ping.gw != up)) then swap();
            ]]></failover></service></safe>"#;
        let (configuration, _) = Configuration::parse(text).unwrap();
        let watching = &configuration.watching;
        let checkers: Vec<String> = watching.checkers.iter().map(super::checker).collect();
        let expected = [
            "proc.postgres: there is a process postgres; every 10 s on the primary",
            "ping.gw: 10.0.0.1 responds to ping; every 10 s in all states",
        ];
        assert_eq!(checkers, expected);
        let rules: Vec<String> = watching.rules.iter().map(super::rule).collect();
        let expected = [
            "a: when ping.gw of the other server is down and not (any proc is up or ping.gw is not up) for 15 s, the module switches over",
            "proc_postgres: when proc.postgres is down, the application is restarted on its server",
            "p_gw: when ping.gw is down for 15 s, this server cannot be primary while that lasts",
        ];
        assert_eq!(rules, expected);
    }
}
