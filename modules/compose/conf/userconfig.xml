<!-- Docker or Podman containers, defined in DIR/compose.yaml. Their data belongs below DIR. For Podman, install podman-compose instead of Docker.
     On each server: apt-get install docker.io docker-compose; mkdir -p %DIR%
     On the RHEL family: dnf install podman podman-compose; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with compose.yaml and the data -->
  <macro name="PORT" value="80"/> <!-- port on which the containers listen -->
  <macro name="ENGINE" value="any"/> <!-- docker, podman with podman-compose, or any for the first one that is installed -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/><var name="ENGINE" value="%ENGINE%"/><var name="CHECKED_ADDRESS" value="%ADDRESS%"/></user>
    <check><tcp ident="compose" when="prim" action="restart" protocol="generic"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
