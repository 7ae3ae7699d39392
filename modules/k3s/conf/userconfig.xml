<!-- A single-node K3s cluster that fails over, with its datastore and its local volumes in DIR. Not tested with the application.
     On each server: k3s -v; systemctl stop k3s; systemctl disable k3s; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the datastore and the volumes -->
  <macro name="NODE" value="@NAME@"/> <!-- name of the node; for an existing cluster, the one that it has -->
  <macro name="PORT" value="6443"/> <!-- port of the Kubernetes API -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/><var name="ADDRESS" value="%ADDRESS%"/><var name="NODE" value="%NODE%"/></user>
    <check><tcp ident="k3s" when="prim" action="restart" protocol="generic"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
