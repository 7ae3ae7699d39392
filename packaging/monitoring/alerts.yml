# Alert rules for Prometheus. A trouble has waited for its delay already, and all servers that see it make one alert.
groups:
  - name: sidekick
    rules:
      - alert: SidekickNoPrimary
        expr: max by (cluster, module, member) (sidekick_trouble{kind="no_primary"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.module }} is down"
          next: "skcli module state -m {{ $labels.module }}"
      - alert: SidekickApplicationFailed
        expr: max by (cluster, module, member) (sidekick_trouble{kind="application_failed"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.module }} does not start on {{ $labels.member }}"
          next: "skcli module log -m {{ $labels.module }}"
      - alert: SidekickNoMajority
        expr: max by (cluster, module, member) (sidekick_trouble{kind="no_majority"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.member }} hears no majority"
          next: "skcli cluster state"
      - alert: SidekickDiskFailed
        expr: max by (cluster, module, member) (sidekick_trouble{kind="disk_failed"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.member }} failed under {{ $labels.module }}"
          next: "skcli module state -m {{ $labels.module }}"
      - alert: SidekickOneCopy
        expr: max by (cluster, module, member) (sidekick_trouble{kind="one_copy"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.module }} has only one copy"
          next: "skcli module state -m {{ $labels.module }}"
      - alert: SidekickServerDown
        expr: max by (cluster, module, member) (sidekick_trouble{kind="server_down"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} is silent"
          next: "skcli cluster state"
      - alert: SidekickLanSilent
        expr: max by (cluster, module, member) (sidekick_trouble{kind="lan_silent"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "a LAN of {{ $labels.member }} is silent"
          next: "skcli cluster state"
      - alert: SidekickDiskFull
        expr: max by (cluster, module, member) (sidekick_trouble{kind="disk_full"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "a disk of {{ $labels.member }} is nearly full"
          next: "skcli status"
      - alert: SidekickCertificateLate
        expr: max by (cluster, module, member) (sidekick_trouble{kind="certificate_late"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.member }} was not renewed"
          next: "skcli status"
      - alert: SidekickSetAside
        expr: max by (cluster, module, member) (sidekick_trouble{kind="set_aside"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "files of {{ $labels.module }} wait for you on {{ $labels.member }}"
          next: "skcli status"
      - alert: SidekickNotReady
        expr: max by (cluster, module, member) (sidekick_trouble{kind="not_ready"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.module }} is not ready on {{ $labels.member }}"
          next: "skcli module state -m {{ $labels.module }}"
      - alert: SidekickConsoleSilent
        expr: up{job=~"sidekick.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer, or refuses the token"
          next: "systemctl status sidekick-console"
      - alert: SidekickDaemonSilent
        expr: sidekick_daemon_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the Sidekick daemon on {{ $labels.instance }} does not answer"
          next: "systemctl status sidekick"
      - alert: SidekickChannelFails
        expr: sum by (cluster, channel) (increase(sidekick_notifications_failed_total[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "messages to {{ $labels.channel }} are not delivered"
          next: "open Notifications in the console"
