#!/bin/bash
# Prints the effects of settings.yml, without what an engine assigns at a start.
set -euo pipefail

for service in hardened tuned router device named fixed licensed bare host isolated; do
    id=$(id-of $service)
    {
        engine inspect -f '{{json .Config.StopSignal}} {{json .Config.StopTimeout}} {{json .Config.Healthcheck}} {{.Config.Tty}} {{.Config.OpenStdin}}
            {{json .HostConfig.PortBindings}} {{json .HostConfig.LogConfig}}' "$id"
        engine exec -i "$id" sh -e <<'END'
grep -E '^(Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp:)' /proc/1/status
cat /proc/1/limits /proc/1/oom_score_adj
readlink /proc/1/cwd
tr '\0' '\n' </proc/1/cmdline
tr '\0' '\n' </proc/1/environ | grep -v ^HOSTNAME= | sort
# From the second start, a tmpfs has the mode of its mount point.
cut -d ' ' -f 2- /proc/mounts | sed 's/,lowerdir.*//; s/,mode=755//' | sort
ls /dev /sys/class/net | grep -v '^\(veth\|br-\|podman\)'
cd /proc/sys
grep . kernel/domainname net/core/somaxconn net/ipv4/conf/all/src_valid_mark
{ hostname; ip address; cat /etc/hosts /etc/resolv.conf; } | grep -oE '^mail$|172.29.5.53|02:42:ac:11:65:4.|.*printer|10.77.1.53|^search.*|ndots:.' | sort
END
    } | sed "s/$id//g; s/^/$service: /"
done
