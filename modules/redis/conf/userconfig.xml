<!-- A Redis store that keeps every write on disk. Its password is in DIR/password.
     On each server: apt-get install redis-server; systemctl stop redis-server; systemctl disable redis-server; mkdir -p %DIR%
     On the RHEL family: dnf install redis; systemctl stop redis; systemctl disable redis; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the data -->
  <macro name="PORT" value="6379"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="redis" when="prim" action="restart" protocol="redis"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
