#!/bin/sh
# Serves a page that names this server. A mirror keeps the page in its replicated directory.
set -eu
pages="${SK_DIRECTORY:-$SAFEUSERVAR}/www"
mkdir -p "$pages"
echo "$SK_MODULE is served by $(uname -n)" >"$pages/index.html"

if busybox --list 2>/dev/null | grep -qx httpd; then
    set -- busybox httpd -f -p "0.0.0.0:$PORT" -h "$pages"
else
    # Not `-m http.server`, because that asks DNS for its own name first, and a lab has no DNS.
    set -- python3 -c '
import http.server, os, socketserver, sys
os.chdir(sys.argv[2])
server, handler = socketserver.ThreadingTCPServer, http.server.SimpleHTTPRequestHandler
server.allow_reuse_address, server.request_queue_size = True, 128
handler.log_message = lambda *_: None
server(("", int(sys.argv[1])), handler).serve_forever()' "$PORT" "$pages"
fi
"$@" </dev/null >"$SAFEUSERVAR/web.log" 2>&1 &

listening="$(printf ':%04X 00000000:0000 0A' "$PORT")"
until grep -q "$listening" /proc/net/tcp; do
    if ! kill -0 $! 2>/dev/null; then
        cat "$SAFEUSERVAR/web.log" >&2
        exit 1
    fi
    sleep 0.1
done
