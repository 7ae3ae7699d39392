# Settings that Compose files commonly have. The engines cannot limit memory or processors in a guest.
x-idle: &idle
  image: localhost/postgres:17
  init: true
  command: [sleep, "99999"]
services:
  hardened:
    <<: *idle
    user: "999:999"
    group_add: ["44"]
    read_only: true
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ["no-new-privileges:true"]
    tmpfs: ["/tmp:size=10m,mode=1770"]
    volumes:
      - {type: tmpfs, target: /scratch, tmpfs: {size: 5000000}}
      - {type: bind, source: ./uploads, target: /uploads, read_only: true}
      - {type: volume, source: cache, target: /cache, volume: {nocopy: true}}
  tuned:
    <<: *idle
    shm_size: 128m
    ulimits: {nofile: {soft: 2000, hard: 3000}, core: 0}
    oom_score_adj: 300
    stop_signal: SIGINT
    stop_grace_period: 7s
    tty: true
    stdin_open: true
    working_dir: /tmp
    logging: {driver: json-file, options: {max-size: 3m}}
    environment: {GREETING: "two words", EMPTY: ""}
    entrypoint: [sh, -c, 'sleep "$$0"; exit']
    command: ["99999"]
    healthcheck: {test: 'test "a b" = "a b" || exit 1', interval: 2s}
  router:
    <<: *idle
    cap_add: [NET_ADMIN]
    sysctls: {net.core.somaxconn: 1234, net.ipv4.conf.all.src_valid_mark: 1}
  device:
    <<: *idle
    devices: ["/dev/full:/dev/renamed"]
  named:
    <<: *idle
    hostname: mail
    domainname: shop.example
    dns: [10.77.1.53]
    dns_search: [shop.example]
    dns_opt: ["ndots:2"]
    extra_hosts: ["printer:10.77.1.9"]
    ports: ["127.0.0.1:8081:81", "5353:53/udp", "9000-9002:9000-9002"]
  fixed:
    <<: *idle
    networks:
      default: {}
      back: {ipv4_address: 172.29.5.53}
  licensed:
    <<: *idle
    mac_address: "02:42:ac:11:65:43"
  bare:
    <<: *idle
    image: localhost/wrapped
    entrypoint: [""]
  host:
    <<: *idle
    network_mode: host
  isolated:
    <<: *idle
    network_mode: none
volumes:
  cache:
networks:
  default:
  back:
    ipam: {config: [{subnet: 172.29.5.0/24}]}
