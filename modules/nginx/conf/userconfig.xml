<!-- An nginx web server for the files in DIR/www, with its configuration DIR/nginx.conf.
     On each server: apt-get install nginx-light; systemctl stop nginx; systemctl disable nginx; mkdir -p %DIR%
     On the RHEL family: dnf install nginx; systemctl stop nginx; systemctl disable nginx; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the pages -->
  <macro name="PORT" value="80"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="nginx" when="prim" action="restart" protocol="http"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
