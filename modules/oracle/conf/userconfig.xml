<!-- An Oracle database and its listener. Its data, control, redo and parameter files belong below DIR. Not tested with the application.
     On each server: test -x %HOME%/bin/sqlplus; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="HOME" value=""/> <!-- ORACLE_HOME of both servers, such as /opt/oracle/product/19c/dbhome_1 -->
  <macro name="SID" value="ORCL"/> <!-- name of the instance, whose parameters are in DIR/spfileSID.ora -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the database -->
  <macro name="PORT" value="1521"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user><var name="ORACLE_HOME" value="%HOME%"/><var name="ORACLE_SID" value="%SID%"/><var name="PORT" value="%PORT%"/></user>
    <check>
      <tcp ident="listener" when="prim" action="restart" protocol="generic"><to addr="%ADDRESS%" port="%PORT%"/></tcp>
      <custom ident="instance" when="prim" exec="check_instance" action="restart"/>
    </check>
  </service>
</safe>
