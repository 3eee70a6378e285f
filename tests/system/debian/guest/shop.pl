#!/usr/bin/perl
# A shop that counts its visits in Redis over one lasting connection: shop.pl PORT weak|repaired
# It is written in Perl, which every Debian has. The weak version never connects again once Redis has failed.
# It answers 502 for an error of Redis, 503 if Redis refuses or closes the connection, and 504 if it is silent.
use strict;
use warnings;
use IO::Select;
use IO::Socket::INET;

my ($port, $variant) = @ARGV;
my $timeout_seconds = 3;
$SIG{PIPE} = 'IGNORE';

sub connect_to_redis { IO::Socket::INET->new(PeerAddr => 'cache.example:6379', Timeout => $timeout_seconds) }

sub count_visit {
    my ($redis) = @_;
    return $!{ETIMEDOUT} ? 504 : 503 unless $redis;
    return 503 unless syswrite $redis, "*2\r\n\$4\r\nINCR\r\n\$6\r\nvisits\r\n";
    return 504 unless IO::Select->new($redis)->can_read($timeout_seconds);
    return 503 unless sysread $redis, my $reply, 1000;
    return $reply =~ /^:/ ? 200 : 502;
}

my $redis = connect_to_redis() or die "cannot connect to Redis: $!";
my $listener = IO::Socket::INET->new(LocalPort => $port, Listen => 128, ReuseAddr => 1) or die "cannot listen: $!";
while (my $client = $listener->accept) {
    next unless sysread $client, my $request, 10_000;
    $redis //= connect_to_redis() if $variant eq 'repaired';
    my $status = count_visit($redis);
    undef $redis if $status != 200;
    syswrite $client, "HTTP/1.1 $status -\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
}
