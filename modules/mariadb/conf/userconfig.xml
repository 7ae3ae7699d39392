<!-- A MariaDB database with the settings of DIR/my.cnf. The user admin has the password in DIR/password.
     On each server: apt-get install mariadb-server; systemctl stop mariadb.socket mariadb;
     systemctl disable mariadb.socket mariadb; mkdir -p %DIR%
     On the RHEL family: dnf install mariadb-server; systemctl stop mariadb.socket mariadb; systemctl disable mariadb.socket mariadb; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the database -->
  <macro name="PORT" value="3306"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs cache="writebehind" verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs> <!-- only syncs wait for the other server: the database syncs each commit -->
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="mariadb" when="prim" action="restart" protocol="mysql"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
