//! Goal: a package of a user is watched, and its rules act, from `userconfig.xml` to the verdict. Method: real processes, ports and scripts on
//! this machine, and an agent that only asks the judge.

use crate::{Judge, Moment, Programs, Resources, Runner, Verdict};
use async_trait::async_trait;
use module::{Action, Configuration, ResourceState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

/// Its custom checker says `up` when it starts, and ends when the test says so.
struct Daemon {
    resources: Resources,
    end: tokio::sync::Notify,
}

#[async_trait]
impl Programs for Daemon {
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let name = crate::testing::name(arguments[1]);
        let set = self.resources.set(&name, ResourceState::Up, program, "");
        set.map_err(|error| error.to_string())?;
        self.end.notified().await;
        Ok("exit status 2".to_owned())
    }

    async fn is_module_up(&self, module: &str, _server: Option<&str>) -> Result<bool, String> {
        Ok(module == "storage")
    }

    fn other_owner(&self, _address: IpAddr) -> Option<String> {
        None
    }
}

struct Agent {
    configuration: Configuration,
    resources: Resources,
    judge: Judge,
    started: Instant,
}

impl Agent {
    /// Asks the judge whenever it wants to be asked, until the verdict is as expected.
    async fn until(&mut self, is_expected: impl Fn(&Verdict) -> bool) -> Verdict {
        let mut changed = self.resources.changed();
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let now = self.started.elapsed();
            let rules = &self.configuration.watching.rules;
            let states = self.resources.states();
            let verdict = self.judge.look(now, rules, &states, None);
            if is_expected(&verdict) {
                return verdict.with_details(|| self.resources.snapshot());
            }
            assert!(Instant::now() < deadline, "{verdict:#?} {states:#?}");
            let again = verdict
                .look_again_at
                .unwrap_or(now + Duration::from_secs(1));
            let _ = tokio::time::timeout(again.saturating_sub(now), changed.changed()).await;
        }
    }
}

fn configuration(port: u16) -> Configuration {
    let text = format!(
        r#"<safe>
          <service mode="mirror" defaultprim="alone" maxloop="3" loop_interval="24">
            <rfs><replicated dir="/data/app"/></rfs>
            <user/>
            <check>
              <tcp ident="http" when="prim"><to addr="127.0.0.1" port="{port}" interval="1s" timeout="1s"/></tcp>
              <module name="storage"/>
              <custom ident="disk" when="pre" exec="disk.sh" action="wait"/>
            </check>
            <failover handle_time="100ms" period="100ms"><![CDATA[
              both: if (tcp.http == down && custom.disk == down) then stop();
            ]]></failover>
          </service>
        </safe>"#
    );
    Configuration::parse(&text).unwrap().0
}

#[tokio::test]
async fn a_package_is_watched() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let configuration = configuration(listener.local_addr().unwrap().port());
    let checkers = configuration.watching.checkers.clone();
    let resources = Resources::new(checkers.iter().map(|checker| checker.resource.clone()));
    let daemon = Arc::new(Daemon {
        resources: resources.clone(),
        end: tokio::sync::Notify::new(),
    });
    let mut agent = Agent {
        judge: Judge::new().with_checkers(&checkers),
        configuration,
        resources: resources.clone(),
        started: Instant::now(),
    };
    let mut runner = Runner::new("app".to_owned(), checkers, resources, daemon.clone());

    let first = agent.until(|_| true).await;
    assert!(first.is_deciding && first.waits.is_some());
    runner.arm(Moment::Waiting);
    agent.until(|verdict| verdict.waits.is_none()).await;

    runner.arm(Moment::Alone);
    drop(listener);
    let verdict = agent.until(|verdict| verdict.action.is_some()).await;
    let (action, reason) = verdict.action.unwrap();
    assert_eq!((action, reason.label.as_str()), (Action::Restart, "t_http"));
    assert!(
        reason.text.ends_with("refuses connections"),
        "{}",
        reason.text
    );

    daemon.end.notify_one();
    let verdict = agent.until(|verdict| verdict.waits.is_some()).await;
    let reason = verdict.waits.unwrap();
    assert_eq!(reason.label, "c_disk");
    let said = "disk.sh exited: exit status 2; it starts again in 1 s";
    assert!(reason.text.ends_with(said), "{}", reason.text);
    // The program starts again and says `up`.
    agent.until(|verdict| verdict.waits.is_none()).await;
}
