# packaging/rpm fills the build root and defines the macros that begin with sidekick_.

# The files are those of the other packages, byte for byte.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# The templates need their interpreters only where they are used.
%global __requires_exclude_from ^/usr/share/

Name: sidekick
Version: %{sidekick_version}
Release: 1
Summary: High availability for applications on ordinary servers
License: MIT OR Apache-2.0
Group: System/Daemons
Packager: The Sidekick maintainers
Requires: /usr/bin/mount
Requires(pre): coreutils, grep
Requires(post): /usr/sbin/useradd, /usr/sbin/groupadd, coreutils, systemd
Requires(preun): systemd
Recommends: ca-certificates, systemd-container, iproute-tc, rsync
Suggests: net-snmp-utils

%description
Mirrors directories between two servers in real time, moves a virtual address
and an application from one to the other when a server fails, and prevents
split-brain with a tie-breaker such as a share, a bucket or a witness.
Farms share the clients of one address among all servers, without a balancer.
A web console shows the cluster, moves its modules and sends notifications.

%install
cp -a "%{sidekick_tree}/." "%{buildroot}"

%pre -f %{sidekick_packaging}/before-install

%post -f %{sidekick_packaging}/after-install

%preun -f %{sidekick_packaging}/before-removal

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files -f %{sidekick_files}

%changelog
* %{sidekick_date} The Sidekick maintainers - %{sidekick_version}-1
- The changes are in /usr/share/doc/sidekick/changelog.gz
