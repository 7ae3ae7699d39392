<!-- A Samba file server: the share "files" exports DIR/files. The user share has the password in DIR/password.
     On each server: apt-get install samba; systemctl stop smbd nmbd; systemctl disable smbd nmbd; mkdir -p %DIR%
     On the RHEL family: dnf install samba; systemctl stop smb nmb; systemctl disable smb nmb; mkdir -p %DIR% -->
<safe>
  <macro name="ADDRESS" value=""/> <!-- free address of your network that follows the application, such as 10.0.0.100 -->
  <macro name="DIR" value="/srv/@NAME@"/> <!-- replicated directory with the files -->
  <macro name="PORT" value="445"/> <!-- port for clients -->
  <service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="%ADDRESS%"/>
    </real_interface></interface></interface_list></vip>
    <rfs verifyat="0 3 1 * *"><replicated dir="%DIR%"/></rfs>
    <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
    <check><tcp ident="samba" when="prim" action="restart" protocol="smb"><to addr="%ADDRESS%" port="%PORT%"/></tcp></check>
  </service>
</safe>
