<!-- An NFS 4 server with the same file handles on both servers: clients mount ADDRESS:/files.
     On each server: apt-get install nfs-ganesha nfs-ganesha-vfs; systemctl stop nfs-ganesha; systemctl disable nfs-ganesha; mkdir -p %DIR%
     On the RHEL family: dnf install nfs-ganesha nfs-ganesha-vfs; systemctl stop nfs-ganesha; systemctl disable nfs-ganesha; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="CLIENTS" value=""/> <!-- network whose machines may read and write, such as 10.0.0.0/24 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the image that holds the files -->
  <macro name="SIZE" value="10G"/> <!-- size of that image, which is created at the first start -->
  <macro name="GRACE" value="20"/> <!-- seconds after a failover in which clients reclaim their open files; new opens wait -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s">
      <var name="ADDRESS" value="%ADDRESS%"/><var name="CLIENTS" value="%CLIENTS%"/>
      <var name="SIZE" value="%SIZE%"/><var name="GRACE" value="%GRACE%"/>
    </user>
    <check><tcp ident="nfs" when="prim" action="restart" protocol="nfs"><to addr="%ADDRESS%" port="2049"/></tcp></check>
  </service>
</safe>
