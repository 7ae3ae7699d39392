<!-- An application on one server or on several, watched and started again, without replication or address.
     On each server: install your application -->
<safe>
  <service mode="light">
    <!-- Runs bin/start_both and bin/stop_both: write your start and stop commands there. -->
    <user/>
  </service>
</safe>
