"""What tests share, by subject. Take the cheapest helper that runs the code under test.

In the test's process:

    replication.world.SimPeers          replicas on virtual time, with lost messages and full disks; see `simulate`
    s3.inside.SimS3                     the S3 port of a simulated peer
    accounts.gate_scene.SimGate         its access checks
    status.machines.Machines            the status of machines whose faults the test chooses
    alerts.site.AlertPeers              peers that poll each other and send alerts
    backup.copier_world.CopierWorld     a backup's copier and its target
    restore.world.RestoreSim            restore commands, with a cluster and targets in memory
    deploy.setup_model.SetupSim         `atoll setup`, with machines in memory
    api.fake_api.FakeCluster            a fake HTTP API on real sockets, for tests of clients

With real processes:

    the fixture `cluster`               three peers that all tests share, and none may stop
    cluster.world.ClusterWorld          `atoll peer` processes that the test may kill
    cluster.ring_changes.RingWorld      the same, with peers that join later
    cluster.machine_world.MachineWorld  `atoll serve`, with several disks
    deploy.stand_in.LocalHosts          `atoll setup`, with a stand-in for systemd
    drill.rig.DrillRig                  machines with their own network namespaces and loop devices; needs root
    deploy.servers.DebianHosts          Debian containers under a real systemd; needs `make containers`
"""
