# pack.sh passes the finished tree as the build root, so nothing is built, stripped or compiled here.
%define __spec_install_pre %{___build_pre}
%define __spec_install_post %{nil}
%define _build_id_links none
%define _build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%define _buildhost localhost
# SHA-256, because a host in FIPS mode refuses MD5.
%define _binary_filedigest_algorithm 8

Name: raftchaos
Version: @VERSION@
Release: 1
Summary: Chaos engineering tool that reverts every fault
# This is the license of raftchaos. Those of the bundled software are in /usr/lib/raftchaos/licenses.
License: Apache-2.0
# The bundled libraries must not satisfy the dependencies of other packages.
AutoReqProv: no
Requires: glibc >= 2.28, libgcc_s.so.1()(64bit), libstdc++.so.6(GLIBCXX_3.4.24)(64bit), ca-certificates, nftables
# The first name of each pair is that of RHEL and Fedora, and the second that of SUSE.
Requires: (iproute or iproute2), (iproute-tc or iproute2), (tzdata or timezone)
Recommends: libfaketime
Suggests: stress-ng

%description
raftchaos breaks what a service depends on, and says whether the service
survives. Its peers form a cluster that injects faults, always reverts them,
and forecasts the resources of each host.

This package has the command, its own Python, and the systemd unit of a peer.
"raftchaos cluster create" or "raftchaos cluster join" starts the peer.

%files
%defattr(-,root,root,-)
%dir /etc/raftchaos
/usr/bin/raftchaos
/usr/lib/raftchaos
/usr/lib/systemd/system/raftchaos.service
/usr/share/doc/raftchaos

%post
@LIFECYCLE@
reread_units || :

%preun
@LIFECYCLE@
# The argument is the number of versions that will remain, so it is 0 for a removal and 1 for an upgrade.
[ "$1" != 0 ] || leave_cluster

%postun
@LIFECYCLE@
# In an upgrade, this is the first script that runs after the files of the previous version are gone.
reread_units || :
[ "$1" = 0 ] || reload_peer systemctl
