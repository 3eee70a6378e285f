# The resources that `raftchaos objective discover` looks for. See docs/guides/resources.md.
#
# `testedWith` means that a test uses the resource up, and sees the server refuse where the series says so. An entry
# without it is shown as untested. The label `cluster` keeps resources apart in a server that holds several clusters.
resources:
  # ---- Hosts

  - name: disks
    description: Space on writable file systems, as `df` shows it
    labels: [cluster, instance, mountpoint]
    # The mounts of sessions and containers come and go. The capacity leaves out the blocks that are reserved for root.
    used: >-
      node_filesystem_size_bytes{fstype!~"overlay|efivarfs|fuse.*",mountpoint!~"/run/.+|/var/lib/(kubelet|docker)/.+"}
      - node_filesystem_free_bytes and node_filesystem_readonly == 0
    capacity: node_filesystem_size_bytes - node_filesystem_free_bytes + node_filesystem_avail_bytes
    testedWith: node_exporter 1.5.0 and ext4

  - name: inodes
    description: Files on writable file systems
    labels: [cluster, instance, mountpoint]
    used: >-
      node_filesystem_files{fstype!~"overlay|efivarfs|fuse.*",mountpoint!~"/run/.+|/var/lib/(kubelet|docker)/.+"}
      - node_filesystem_files_free and node_filesystem_readonly == 0
    capacity: node_filesystem_files
    testedWith: node_exporter 1.5.0 and ext4

  - name: host-memory
    description: Memory of hosts, without caches and swap
    labels: [cluster, instance]
    # The kernel does not count ZFS's cache as available, although ZFS gives it back down to its minimum.
    used: >-
      node_memory_MemTotal_bytes - node_memory_MemAvailable_bytes - clamp_min(node_zfs_arc_size - node_zfs_arc_c_min, 0)
      or node_memory_MemTotal_bytes - node_memory_MemAvailable_bytes
    capacity: node_memory_MemTotal_bytes
    testedWith: node_exporter 1.5.0 and Linux 6.1

  - name: host-files
    description: Open files of hosts
    labels: [cluster, instance]
    used: node_filefd_allocated
    capacity: node_filefd_maximum
    testedWith: node_exporter 1.5.0 and Linux 6.1

  - name: process-files
    description: File descriptors of the processes that Prometheus scrapes
    labels: [cluster, job, instance]
    used: process_open_fds
    capacity: process_max_fds
    transient: true
    testedWith: Python's prometheus-client

  - name: conntrack
    description: Connections that the firewalls of hosts track
    labels: [cluster, instance]
    used: node_nf_conntrack_entries
    capacity: node_nf_conntrack_entries_limit
    testedWith: node_exporter 1.5.0 and Linux 6.1

  # ---- Databases

  - name: postgres-connections
    description: Connections to PostgreSQL that ordinary users may open
    labels: [cluster, instance, server]
    # Without the role pg_monitor, `pg_stat_activity_count` would count only the exporter's own sessions.
    used: sum without (datid, datname) (pg_stat_database_numbackends)
    # `reserved_connections` exists since PostgreSQL 16.
    capacity: >-
      pg_settings_max_connections - pg_settings_superuser_reserved_connections - pg_settings_reserved_connections
      or pg_settings_max_connections - pg_settings_superuser_reserved_connections
    testedWith: postgres_exporter 0.11.1, PostgreSQL 15 and 18

  - name: mysql-connections
    description: Connections to MySQL and MariaDB
    labels: [cluster, instance]
    used: mysql_global_status_threads_connected
    capacity: mysql_global_variables_max_connections
    failing: mysql_up == 0
    testedWith: mysqld_exporter 0.14.0, MariaDB 10.11 and MySQL 9.6

  - name: redis-memory
    description: Memory of the Redis servers that refuse writes when it is full
    labels: [cluster, instance]
    # The buffers of replicas do not count toward `maxmemory`.
    used: redis_memory_used_bytes - redis_mem_not_counted_for_eviction_bytes or redis_memory_used_bytes
    capacity: redis_memory_max_bytes and on (cluster, instance) redis_instance_info{maxmemory_policy="noeviction"}
    note: Only servers with maxmemory and the policy noeviction are covered, since one that evicts keys is meant to be full.
    testedWith: redis_exporter 1.45.0, Redis 7.0 and 8.8

  - name: redis-clients
    description: Connections to Redis
    labels: [cluster, instance]
    used: redis_connected_clients
    capacity: redis_config_maxclients
    failing: redis_up == 0
    testedWith: redis_exporter 1.45.0, Redis 7.0 and 8.8

  - name: etcd-quota
    description: The size of etcd's database, of its quota
    labels: [cluster, instance]
    used: etcd_mvcc_db_total_size_in_bytes
    capacity: etcd_server_quota_backend_bytes
    testedWith: etcd 3.4.16

  # ---- Kubernetes

  - name: volumes
    description: Space on persistent volumes
    labels: [cluster, namespace, persistentvolumeclaim]
    used: kubelet_volume_stats_used_bytes
    capacity: kubelet_volume_stats_used_bytes + kubelet_volume_stats_available_bytes
    transient: true
    testedWith: kubelet 1.34.3 and a local volume

  - name: volume-inodes
    description: Files on persistent volumes
    labels: [cluster, namespace, persistentvolumeclaim]
    used: kubelet_volume_stats_inodes_used
    capacity: kubelet_volume_stats_inodes
    transient: true
    testedWith: kubelet 1.34.3 and a local volume

  - name: container-memory
    description: Memory of containers, of their limits
    labels: [cluster, namespace, pod, container]
    used: container_memory_working_set_bytes{container!="",container!="POD"}
    # Some installations of Prometheus drop the kubelet's `container_spec_*`, and have kube-state-metrics instead.
    capacity: container_spec_memory_limit_bytes or kube_pod_container_resource_limits{resource="memory"}
    transient: true
    note: Limits that only kube-state-metrics reports are used too, which is untested.
    testedWith: kubelet 1.34.3 and cgroup v1

  # ---- Certificates

  - name: certificates
    description: Certificates of the servers that blackbox_exporter probes
    labels: [cluster, job, instance, target]
    expires: probe_ssl_earliest_cert_expiry
    failing: probe_success == 0
    testedWith: blackbox_exporter 0.23.0

  - name: cert-manager
    description: Certificates that cert-manager issues
    labels: [cluster, namespace, exported_namespace, name]
    expires: certmanager_certificate_expiration_timestamp_seconds
