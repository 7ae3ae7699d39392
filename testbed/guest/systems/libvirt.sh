# shellcheck shell=bash
# Debian's libvirt with its defaults: QEMU has its own account, control group, mount namespace and AppArmor profile.

prepare() {
    systemctl enable --now apparmor libvirtd virtlogd.socket libvirt-guests
    virsh capabilities >/dev/null
    mkdir -p /srv/ledger
}

prepare_witness() {
    touch /run/reports
    systemd-run systemd-socket-activate --inetd --accept --listen 7001 sh -c 'cat >>/run/reports'
}

create_application() {
    local disk=/srv/ledger/disk.img
    cp /run/boot-sector "$disk"
    truncate -s 510 "$disk"
    printf '\x55\xaa' >>"$disk"
    truncate -s 4M "$disk"
    virsh define /dev/stdin <<XML
<domain type='qemu'>
  <name>ledger</name>
  <memory unit='MiB'>16</memory>
  <os><type arch='x86_64'>hvm</type></os>
  <features><tcg><tb-cache unit='MiB'>16</tb-cache></tcg></features>
  <devices>
    <disk type='file'><driver name='qemu' type='raw' cache='none'/><source file='$disk'/><target dev='vda' bus='virtio'/></disk>
    <serial type='tcp'>
      <source mode='connect' host='10.77.1.3' service='7001'/>
      <target type='isa-debug'><model name='isa-debugcon'/></target>
      <address type='isa' iobase='0xe9'/>
    </serial>
    <tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>
  </devices>
</domain>
XML
    virsh start ledger
}

install_module() {
    skcli protect --vm ledger --yes --no-wait
}

await_move() {
    timeout 160 sh -c 'until [ -s /run/moved ]; do sleep 2; done'
}

# Under emulation a move takes longer than one command may, because each call of virsh takes seconds.
maintain() {
    systemctl restart libvirtd
    systemd-run sh -c 'if skcli module switchover ledger --wait 320; then echo yes; else echo no; fi | tail -n 1 >/run/moved'
    await_move || true
}

finish_maintenance() {
    await_move
    grep -x yes /run/moved
    grep reason=migrated /var/log/libvirt/qemu/ledger.log
}

verify_primary() {
    has_label qemu-system-x86 'libvirt-.*enforce'
    pgrep -u libvirt-qemu
    ! skcli module log ledger | grep -E 'could not continue|memory of the guest is lost|could not be moved'
}
