# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - name: a trouble is one alert while it is open, with or without a module and a member
    interval: 1m
    input_series:
      - series: 'sidekick_trouble{kind="no_primary",server="s1",cluster="lab",module="shop"}'
        values: _x1 1 stale
      - series: 'sidekick_trouble{kind="no_primary",server="s2",cluster="lab",module="shop"}'
        values: _x1 1 stale
      - series: 'sidekick_trouble{kind="application_failed",server="s2",cluster="lab",module="shop",member="s1"}'
        values: _x2 1 stale
      - series: 'sidekick_trouble{kind="no_majority",server="s2",cluster="lab",member="s1"}'
        values: _x3 1 stale
      - series: 'sidekick_trouble{kind="console_certificate",server="s2",cluster="lab"}'
        values: _x20 1 stale
    alert_rule_test:
      - alertname: SidekickNoPrimary
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: lab, module: shop }
            exp_annotations: { summary: "shop is down", next: "skcli module state -m shop" }
      - alertname: SidekickApplicationFailed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: lab, module: shop, member: s1 }
            exp_annotations: { summary: "shop does not start on s1", next: "skcli module log -m shop" }
      - alertname: SidekickNoMajority
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: lab, member: s1 }
            exp_annotations: { summary: "s1 hears no majority", next: "skcli cluster state" }
      - alertname: SidekickConsoleCertificate
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: lab }
            exp_annotations: { summary: "the certificate of the consoles ends soon", next: "skcli cluster check" }
      - { alertname: SidekickNoPrimary, eval_time: 2m, exp_alerts: [] }
  - name: a kind without a rule of its own is an alert too
    interval: 1m
    input_series:
      - series: 'sidekick_trouble{kind="new_kind",weight="critical",server="s2",cluster="lab",module="shop",member="s1"}'
        values: 1
      - series: 'sidekick_trouble{kind="no_primary",weight="critical",server="s2",cluster="lab",module="shop"}'
        values: 1
    alert_rule_test:
      - alertname: SidekickTrouble
        eval_time: 0m
        exp_alerts:
          - exp_labels: { severity: critical, weight: critical, kind: new_kind, cluster: lab, module: shop, member: s1 }
            exp_annotations: { summary: "new_kind of shop on s1", next: "skcli status" }
  - name: a silence or a failure must last
    interval: 1m
    input_series:
      - series: 'up{job="sidekick",instance="s1"}'
        values: 1 0 0
      - series: 'sidekick_daemon_up{instance="s2"}'
        values: 1 0 0
      - series: 'sidekick_notifications_failed_total{cluster="lab",channel="ops"}'
        values: 0+1x20
      - series: 'up{job="other",instance="s1"}'
        values: 0 0 0
    alert_rule_test:
      - { alertname: SidekickConsoleSilent, eval_time: 1m, exp_alerts: [] }
      - alertname: SidekickConsoleSilent
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: sidekick, instance: s1 }
            exp_annotations: { summary: "s1 does not answer, or refuses the token", next: "systemctl status sidekick-console" }
      - { alertname: SidekickDaemonSilent, eval_time: 1m, exp_alerts: [] }
      - alertname: SidekickDaemonSilent
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, instance: s2 }
            exp_annotations: { summary: "the Sidekick daemon on s2 does not answer", next: "systemctl status sidekick" }
      - { alertname: SidekickChannelFails, eval_time: 10m, exp_alerts: [] }
      - alertname: SidekickChannelFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: lab, channel: ops }
            exp_annotations: { summary: "messages to ops are not delivered", next: "open Notifications in the console" }
