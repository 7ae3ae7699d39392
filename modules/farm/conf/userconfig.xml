<!-- One virtual address whose clients are spread over all servers; you write the start and stop scripts.
     On each server: install your application -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that all servers share, such as 10.0.0.100 -->
  <macro name="PORT" value="8000"/> <!-- port for clients -->
  <macro name="FILTER" value="on_addr"/> <!-- on_addr keeps a client on one server, on_port spreads its connections -->
  <macro name="TYPE" value="vmac_directed"/> <!-- vmac_invisible saves a hop, where the switch floods -->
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
    <!-- Runs bin/start_both and bin/stop_both: write your start and stop commands there. -->
    <user><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="port" when="both" action="restart" protocol="generic"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
