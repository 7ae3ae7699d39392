<!-- A Firebird server with its databases and users in DIR/data. The user SYSDBA has the password in DIR/password.
     On each server: apt-get install firebird3.0-server; systemctl stop firebird3.0; systemctl disable firebird3.0; mkdir -p %DIR%
     On the RHEL family: dnf install firebird; systemctl stop firebird; systemctl disable firebird; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the databases -->
  <macro name="PORT" value="3050"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="firebird" when="prim" action="restart" protocol="firebird"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
