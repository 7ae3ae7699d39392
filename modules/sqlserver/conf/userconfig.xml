<!-- Microsoft SQL Server, with all of /var/opt/mssql replicated; run mssql-conf setup on the first server beforehand. Not tested with the application.
     On each server: apt-get install mssql-server; systemctl stop mssql-server; systemctl disable mssql-server
     On the RHEL family: dnf install mssql-server; systemctl stop mssql-server; systemctl disable mssql-server -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="PORT" value="1433"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="/var/opt/mssql"/></rfs> <!-- databases, settings, and the machine key that opens their secrets -->
    <user nicestoptimeout="120s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="sqlserver" when="prim" action="restart" protocol="generic"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
