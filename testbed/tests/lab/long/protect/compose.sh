#!/bin/bash
# A project that is in production: PostgreSQL in a named volume, a job, and a web server whose image is built here.
# /usr/local/bin has `engine` and `compose`.
set -euo pipefail

# Guests reach no registry.
programs="$(echo /usr/lib/postgresql/*/bin)"
mkdir -p /tmp/image/{bin,etc,tmp,data}
ldd "$programs"/{postgres,initdb,psql,pg_isready} | grep -o '/[^ :]*' | sort -u |
    tar -ch -T - "$programs"/../lib/{plpgsql,dict_snowball}.so /usr/share/{postgresql,zoneinfo/Etc} --absolute-names --transform 's,bin/\.\./,,;s,^/,,' | tar -xC /tmp/image
cp /bin/busybox /tmp/image/bin
chroot /tmp/image /bin/busybox --install -s /bin
printf 'root:x:0:0::/:\npostgres:x:999:999::/:\n' >/tmp/image/etc/passwd
chmod 1777 /tmp/image/tmp
install -d -o 999 -g 999 -m 700 /tmp/image/data
tar -cC /tmp/image . | engine import --change "ENV PATH=/bin:$programs" --change 'ENV PGHOST=localhost' - localhost/postgres:17

mkdir -p /srv/shop/{web,uploads}
cd /srv/shop
echo PORT=8080 >.env
echo '# no settings' >httpd.conf
echo 1 >web/version
cat >web/order <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
psql -h db -U postgres -qAt -c 'INSERT INTO orders DEFAULT VALUES RETURNING id'
END
chmod +x web/order
cat >web/Dockerfile <<'END'
FROM localhost/postgres:17
COPY version /www/
COPY order /www/cgi-bin/
VOLUME /sessions
CMD ["httpd", "-f", "-v", "-p", "80", "-h", "/www"]
END
cat >docker-compose.yml <<'END'
services:
  db:
    image: localhost/postgres:17
    user: postgres
    restart: always
    stop_signal: SIGINT
    command:
      - sh
      - -ec
      - |
        if [ ! -e /data/PG_VERSION ]; then
            initdb --no-sync --auth=trust --wal-segsize=1 /data
            echo 'host all all all trust' >>/data/pg_hba.conf
            echo 'CREATE TABLE orders (id serial)' | postgres --single -D /data postgres
        fi
        exec postgres -D /data -h '*' -k ''
    volumes: ["db:/data"]
    healthcheck: {test: [CMD, pg_isready, -t, "1"], interval: 3s, retries: 3, start_period: 20s}
  job:
    image: localhost/postgres:17
    command: [sh, -c, "echo ran >>/uploads/job"]
    volumes: ["./uploads:/uploads"]
  web:
    build: web
    init: true
    restart: always
    ports: ["${PORT}:80"]
    environment: ["TOKEN=${TOKEN:-unset}"]
    volumes: ["./uploads:/www/uploads", "./httpd.conf:/etc/httpd.conf:ro"]
    depends_on: {db: {condition: service_healthy}}
  worker:
    image: localhost/postgres:17
    init: true
    restart: always
    command: [sleep, "99999"]
volumes:
  db:
END
TOKEN=swordfish compose up -d
