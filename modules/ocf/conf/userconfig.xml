<!-- Any OCF resource agent, as Pacemaker runs them: it starts, stops and monitors the application, whose data belongs below DIR.
     On each server: apt-get install resource-agents; mkdir -p %DIR%
     On the RHEL family: dnf install resource-agents; mkdir -p %DIR% -->
<safe>
  <macro name="AGENT" value=""/> <!-- resource agent as ocf:PROVIDER:NAME, such as ocf:heartbeat:nginx -->
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the files of the application -->
  <macro name="PARAMS" value="none"/> <!-- parameters of the agent as NAME=VALUE, separated by spaces and quoted as in a shell -->
  <macro name="INTERVAL" value="10"/> <!-- seconds between two calls of monitor -->
  <macro name="TIMEOUT" value="120"/> <!-- seconds that an action of the agent may take, 280 at most -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user>
      <var name="AGENT" value="%AGENT%"/><var name="PARAMS" value="%PARAMS%"/>
      <var name="INTERVAL" value="%INTERVAL%"/><var name="TIMEOUT" value="%TIMEOUT%"/>
    </user>
    <check><custom ident="agent" when="prim" exec="check_agent" action="restart"/></check>
  </service>
</safe>
