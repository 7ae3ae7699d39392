<!-- A virtual machine without libvirt: QEMU boots DIR/disk.img.
     On each server: apt-get install qemu-system-x86; mkdir -p %DIR%
     On the RHEL family: dnf install qemu-kvm; mkdir -p %DIR% -->
<safe>
  <macro name="BRIDGE" value=""/> <!-- bridge of both servers for the network card of the machine, or none, such as br0 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the disk of the machine -->
  <macro name="FORMAT" value="raw"/> <!-- format of disk.img: raw or qcow2 -->
  <macro name="MEMORY" value="1024"/> <!-- memory of the machine in MiB -->
  <macro name="CPUS" value="1"/> <!-- processors of the machine -->
  <macro name="FIRMWARE" value="bios"/> <!-- bios, uefi, or secureboot for UEFI with Microsoft's keys; the last two need the package ovmf -->
  <macro name="TPM" value="no"/> <!-- yes gives the machine a TPM 2.0, which needs the package swtpm -->
  <macro name="DEVICES" value="virtio"/> <!-- disk and network card: virtio, or emulated for a system without virtio drivers, such as Windows from Hyper-V -->
  <macro name="GRACE" value="120"/> <!-- seconds that the machine gets to shut down, 280 at most -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <rfs cache="writebehind" verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs> <!-- only syncs wait for the other server: the machine flushes its disk -->
    <user>
      <var name="BRIDGE" value="%BRIDGE%"/><var name="FORMAT" value="%FORMAT%"/>
      <var name="MEMORY" value="%MEMORY%"/><var name="CPUS" value="%CPUS%"/><var name="GRACE" value="%GRACE%"/>
      <var name="FIRMWARE" value="%FIRMWARE%"/><var name="TPM" value="%TPM%"/><var name="DEVICES" value="%DEVICES%"/>
    </user>
    <check><custom ident="machine" when="prim" exec="check_machine" action="restart"/></check>
  </service>
</safe>
