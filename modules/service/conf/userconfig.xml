<!-- Any systemd unit, with a replicated directory and a virtual address.
     On each server: mkdir -p %DIR%; systemctl stop %UNIT%; systemctl disable %UNIT% -->
<safe>
  <macro name="UNIT" value=""/> <!-- systemd unit that runs the application, such as nginx -->
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the files of the application -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user><var name="UNIT" value="%UNIT%"/></user>
    <!-- Systemd runs the application, so Sidekick checks whether the unit is active. -->
    <errd polltimer="10s"><proc name="%UNIT%" service="yes" class="prim" action="restart"/></errd>
  </service>
</safe>
