<!-- A replicated directory and a virtual address; you write the start and stop scripts.
     On each server: mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the files of the application -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <!-- Runs bin/start_prim and bin/stop_prim: write your start and stop commands there. -->
    <user/>
    <!-- To restart the application when its port closes:
    <check><tcp ident="port" when="prim" action="restart" protocol="generic"><to addr="%ADDRESS%" port="8000"/></tcp></check> -->
  </service>
</safe>
