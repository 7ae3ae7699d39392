//! `fence_ipmilan` against `ipmi_sim`, and scripts for what no sound agent does.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::testing::{Site, refusal, succeeds, until};
use crate::{Client, Settings, Switch};

const OPTIONS: &str = "ip=127.0.0.1\r\nipport=6230\r\nlanplus=1\r\ncipher=3\r\nusername = admin\r\npassword=\"hush\"\r\n";
const CONTROLLER: &str =
    "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n";
const CHASSIS: &str = r#"#!/bin/sh
case "$*" in
'get power') if [ -e orders ]; then echo power:0; else echo power:1; fi ;;
*) echo "$*" >>orders ;;
esac
"#;
const LAN: &str = r#"name "s2"
set_working_mc 0x20
startlan 1
addr 127.0.0.1 6230
priv_limit admin
allowed_auths_admin md5
guid a123456789abcdefa123456789abcdef
endlan
chassis_control "./chassis"
user 2 true "admin" "hush" admin 10 md5
"#;

fn switch(site: &Site, agent: &str, options: &str) -> Switch {
    Switch {
        agent: agent.to_owned(),
        options: [("s2".to_owned(), site.private("options", options))].into(),
    }
}

/// A site with the agent `fence_script`.
fn scripted(script: &str) -> Site {
    let site = Site::new(&[]);
    site.private(
        "fence_script",
        &format!("#!/bin/sh\ncd {}\ncat >input\ngrep -qx action=metadata input && exec cat metadata\nexec <input\n{script}\n", site.path("").display()),
    );
    site.run("mount -t tmpfs agents /usr/local/sbin; cp fence_script /usr/local/sbin");
    site
}

#[tokio::test]
#[ignore = "needs the program ipmi_sim"]
async fn a_server_is_switched_off_and_only_with_the_right_password() {
    let mut site = Site::new(&["ipmi_sim", "ipmitool", "fence_ipmilan"]);
    for (name, text) in [
        ("controller", CONTROLLER),
        ("chassis", CHASSIS),
        ("lan", LAN),
    ] {
        site.private(name, text);
    }
    site.start(Command::new("ipmi_sim").args([
        "-n",
        "-p",
        "-s",
        ".",
        "-c",
        "lan",
        "-f",
        "controller",
    ]));
    until("ipmi_sim", || succeeds("ss -Hlun sport = 6230 | grep -q ."));
    let client = Client::default();

    let wrong = format!("{}verbose=1\n", OPTIONS.replace("hush", "hush'hush"));
    refusal(
        client
            .switch_off(&switch(&site, "fence_ipmilan", &wrong), "s2")
            .await,
        "could not switch off s2",
    );

    let switch = switch(&site, "fence_ipmilan", OPTIONS);
    let settings = Settings::Switch(switch.clone());
    client.check(&settings, "s2", true).await.unwrap();
    assert!(!site.path("orders").exists());
    assert!(!client.is_switched_off(&switch, "s2").await.unwrap());
    client.switch_off(&switch, "s2").await.unwrap();
    assert!(client.is_switched_off(&switch, "s2").await.unwrap());
    assert_eq!(
        fs::read_to_string(site.path("orders")).unwrap(),
        "set power 0\n"
    );
    client.check(&settings, "s2", false).await.unwrap();
    refusal(
        client.check(&settings, "s2", true).await,
        "reports that s2 is off",
    );
}

#[tokio::test]
#[ignore = "needs network and mount namespaces"]
async fn no_agent_runs_with_what_would_not_switch_off() {
    let site = scripted("touch ran");
    let client = Client::default();
    for (agent, options, words) in [
        ("true", "", "not a fence agent"),
        ("fence_script/../fence_script", "", "not a fence agent"),
        ("fence_scsi", "", "not a fence agent"),
        ("fence_absent", "", "is not installed"),
        ("fence_script", "ip=a\n Action = reboot", "remove line 2"),
        ("fence_script", "method=\"Cycle\"", "sets method"),
        ("fence_script", "missing-as-off=1", "sets missing_as_off"),
        ("fence_script", "password=hush\raction=on", "line 1"),
        ("fence_script", "delay=soon", "number of seconds"),
        ("fence_script", "--password hush", "line 1"),
    ] {
        refusal(
            client
                .switch_off(&switch(&site, agent, options), "s2")
                .await,
            words,
        );
    }
    let switch = switch(&site, "fence_script", "method=onoff");
    refusal(client.switch_off(&switch, "s3").await, "the switch of s3");
    assert!(!site.path("ran").exists());
    client.switch_off(&switch, "s2").await.unwrap();
    assert!(site.path("ran").exists());
}

#[tokio::test]
#[ignore = "needs network and mount namespaces"]
async fn what_a_failed_agent_says_is_shown_without_secrets() {
    let script = r#"echo "$# arguments"; grep -v pasword; echo "unknown option 'pasword=hush3'" >&2; exit 2"#;
    let site = scripted(script);
    let switch = switch(
        &site,
        "fence_script",
        "ip=bmc\npasswd=hush1\napi-token=hush1hush2\npasword=hush3",
    );
    let said = "0 arguments action=off ip=bmc passwd=*** api_token=*** unknown option 'pasword'";
    refusal(Client::default().switch_off(&switch, "s2").await, said);
    refusal(
        Client::default()
            .check(&Settings::Switch(switch), "s2", false)
            .await,
        "exit status: 2",
    );
}

#[tokio::test]
#[ignore = "needs network and mount namespaces"]
async fn an_agent_that_is_given_up_ends_with_what_it_has_started() {
    let site = scripted("sleep 100 & echo $! >new; mv new child; wait");
    let (client, switch) = (Client::default(), switch(&site, "fence_script", ""));
    let started = async {
        while !site.path("child").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        ended = client.switch_off(&switch, "s2") => panic!("{ended:?}"),
        () = started => {}
    }
    let child = fs::read_to_string(site.path("child")).unwrap();
    // A process that has ended has no command line, even before it is waited for.
    until("the end of the child", || {
        fs::read(format!("/proc/{}/cmdline", child.trim()))
            .unwrap_or_default()
            .is_empty()
    });
}

#[tokio::test]
#[ignore = "needs the program fence_ifmib"]
async fn regression_an_agent_that_cuts_no_power_fails_the_check() {
    let agents = ["fence_ifmib", "fence_brocade"];
    let site = Site::new(&agents);
    for agent in agents {
        let settings = Settings::Switch(switch(&site, agent, ""));
        refusal(
            Client::default().check(&settings, "s2", true).await,
            "does not cut the power",
        );
    }
}

#[tokio::test]
#[ignore = "needs network and mount namespaces"]
async fn an_agent_that_can_only_reboot_fails_the_check() {
    let site = scripted("");
    site.private(
        "metadata",
        r#"<resource-agent><actions><action name="reboot"/></actions></resource-agent>"#,
    );
    let settings = Settings::Switch(switch(&site, "fence_script", ""));
    refusal(
        Client::default().check(&settings, "s2", true).await,
        "has no action",
    );
}

#[tokio::test]
#[ignore = "needs the program fence_ipmilan"]
async fn the_delay_follows_the_timeouts_of_the_agent_unless_it_is_set() {
    let site = Site::new(&["fence_ipmilan"]);
    let client = Client::default();
    for (of_other, own, seconds) in [
        ("", "", 30),
        ("delay=0\npower_timeout=0", "", 30),
        ("power-timeout=150", "", 160),
        ("", "power_timeout=60\ndelay=7", 70),
        ("delay=12", "power_timeout=60", 12),
        ("delay=1", "", 5),
    ] {
        let mut switch = switch(&site, "fence_ipmilan", of_other);
        switch
            .options
            .insert("s1".to_owned(), site.private("own", own));
        let delay = client.switch_delay(&switch, "s2").await.unwrap();
        assert_eq!(delay.as_secs(), seconds, "{of_other:?} {own:?}");
    }
}

#[tokio::test]
#[ignore = "needs network and mount namespaces"]
async fn regression_the_agent_gets_its_own_spelling_and_no_delay() {
    let site = scripted("cat; exit 1");
    let switch = switch(&site, "fence_script", "tenantId=T\nDelay=30\nPASSWORD=hush");
    let said = "action=off tenantid=T tenantId=T password=*** PASSWORD=***;";
    refusal(Client::default().switch_off(&switch, "s2").await, said);

    let parameters = r#"<parameter name="tenantId"/><parameter name="password"/>"#;
    let metadata = format!(
        "warning\n<resource-agent><parameters>{parameters}</parameters></resource-agent>\n<stdin>: a & b"
    );
    site.private("metadata", &metadata);
    let said = "action=off tenantId=T password=***;";
    refusal(Client::default().switch_off(&switch, "s2").await, said);
}
