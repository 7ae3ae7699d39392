# A whole site. Its applications already run: the shop and nginx on s1, and the guest erp on s2.
cluster: shop
servers:
  - {name: s1, address: 10.0.1.1}
  - {name: s2, address: 10.0.1.2}
witness: {name: w, address: 10.0.1.3}
modules:
  - name: shop
    protect: {units: [shop, postgresql], address: 10.0.1.100}
    drill: 0 3 * * 0
    backup: {schedule: 0 2 * * *, command: [/usr/local/bin/backup-shop]}
  - name: web
    protect: {units: [nginx], address: 10.0.1.101, farm: true}
  - name: erp
    servers: [s2, s1]
    protect: {vm: erp}
users:
  - {name: admin, role: administrator, password_file: secrets/admin}
  - {name: night, role: operator, modules: [shop], password_file: secrets/night}
channels:
  - {name: ops, kind: mail, to: ops@example.com, server: mail.example.com, user: sidekick, secret_file: secrets/mail}
  - {name: chat, kind: webhook, format: slack, to_file: secrets/slack, least: warning}
