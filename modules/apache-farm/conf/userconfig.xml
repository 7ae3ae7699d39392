<!-- An Apache web server on all servers behind one address; conf/site.conf of the module configures the site.
     On each server: apt-get install apache2; systemctl stop apache2; systemctl disable apache2; mkdir -p %DIR%
     On the RHEL family: dnf install httpd; systemctl stop httpd; systemctl disable httpd; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that all servers share, such as 10.0.0.100 -->
  <macro name="PORT" value="80"/> <!-- port for clients -->
  <macro name="FILTER" value="on_addr"/> <!-- on_addr keeps a client on one server, on_port spreads its connections -->
  <macro name="TYPE" value="vmac_directed"/> <!-- vmac_invisible saves a hop, where the switch floods -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- directory with the pages, local to each server -->
  <service mode="farm">
    <farm><lan name="default"/></farm>
    <vip>
      <interface_list><interface><virtual_interface type="%TYPE%">
        <virtual_addr addr="%ADDRESS%"/>
      </virtual_interface></interface></interface_list>
      <loadbalancing_list><group name="clients">
        <rule port="%PORT%" proto="tcp" filter="%FILTER%"/>
      </group></loadbalancing_list>
    </vip>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/><var name="DIR" value="%DIR%"/></user>
    <check><tcp ident="apache" when="both" action="restart" protocol="http"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
