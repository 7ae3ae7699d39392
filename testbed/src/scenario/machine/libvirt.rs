//! A libvirt of its own for each server of a lab, and the domain of the counting machine.

use std::path::Path;

/// The servers share the files of this machine, so each covers those of libvirt. QEMU runs as the user that Debian's libvirt expects.
/// The lab has neither the log daemon nor the control groups that libvirt would use.
pub(super) const START: &str = r#"
    for own in /run /var/lib /var/log /var/cache /etc/libvirt; do mount -t tmpfs own $own; done
    for list in passwd group; do grep -v ^libvirt-qemu: /etc/$list >/run/$list; mount --bind /run/$list /etc/$list; done
    echo libvirt-qemu:x:64055:64055::/:/bin/false >>/etc/passwd
    echo libvirt-qemu:x:64055: >>/etc/group
    printf '%s\n' 'stdio_handler = "file"' 'cgroup_controllers = []' 'namespaces = []' 'security_driver = "none"' >/etc/libvirt/qemu.conf
    mkdir /var/log/libvirt
    libvirtd --daemon
    virsh -c qemu:///system version"#;

/// Pauses the machine, and returns when its QEMU has ended.
pub(super) const PAUSE: &str = "pid=$(</run/libvirt/qemu/vm.pid); virsh -c qemu:///system suspend vm; tail -s 0.1 --pid=$pid -f /dev/null";

/// libvirt must leave the owner of `reports` alone, because both servers write to that file.
pub(super) fn domain(disk: &Path, reports: &Path) -> String {
    format!(
        "<domain type='qemu'>
  <name>vm</name>
  <memory unit='MiB'>16</memory>
  <os><type arch='x86_64'>hvm</type></os>
  <devices>
    <disk type='file'><driver name='qemu' type='raw' cache='none'/><source file='{}'/><target dev='vda' bus='virtio'/></disk>
    <interface type='bridge'><source bridge='br0'/><model type='virtio'/><rom enabled='no'/></interface>
    <serial type='file'>
      <source path='{}' append='on'><seclabel model='dac' relabel='no'/></source>
      <target type='isa-debug'><model name='isa-debugcon'/></target>
      <address type='isa' iobase='0xe9'/>
    </serial>
  </devices>
</domain>
",
        disk.display(),
        reports.display()
    )
}
