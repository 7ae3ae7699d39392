<!-- An application on one or more servers, monitored and restarted, without replication or virtual address.
     On each server: install your application -->
<safe>
  <service mode="light">
    <!-- Runs bin/start_both and bin/stop_both: write your start and stop commands there. -->
    <user/>
  </service>
</safe>
