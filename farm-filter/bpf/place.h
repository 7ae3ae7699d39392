// From a packet to its flow, and from the flow to its bucket. `src/rules.rs` does the same in Rust.
//
// The searches are global functions, because the verifier checks those once and not for each path that leads to them.
#pragma once

#include "parse.h"

#define TCP_SYN 0x02
#define TCP_ACK 0x10

struct flow {
	struct address client;
	struct ports ports; // from the client to the service
	__u8 protocol;
	bool needs_socket; // the packet belongs to a TCP connection that has begun
};

__noinline int search_addresses(__u64 front, __u64 back, __u32 is_v6)
{
#pragma unroll
	for (int i = 0; i < ADDRESSES_MAX; i++) {
		if (i == settings.address_count)
			break;
		if (settings.addresses[i].back == back && settings.addresses[i].front == front)
			return (settings.v6_addresses >> i & 1) == is_v6 ? i : -1;
	}
	return -1;
}

// The place of an address among those of the farm, or -1.
INLINE int address_index(struct address address, bool is_v6)
{
	return search_addresses(address.front, address.back, is_v6);
}

INLINE __u64 hash(struct address client, __u64 extra)
{
	const __u64 a = 0xbf58476d1ce4e5b9, b = 0x94d049bb133111eb;
	__u64 x = (client.front ^ settings.key[0]) * a;
	x = (x ^ x >> 32 ^ client.back) * b;
	x = (x ^ x >> 32 ^ settings.key[1] ^ extra) * a;
	return (x ^ x >> 29) * b >> 54;
}

// Returns `spread * GROUPS_MAX + group` of the first rule that applies, or -1.
__noinline int search_rules(__u32 service)
{
#pragma nounroll
	for (__u64 i = 0; i < RULES_MAX && i < settings.rule_count; i++) {
		const volatile struct rule *rule = &settings.rules[i];
		if ((service & rule->mask) == rule->value)
			return rule->spread * GROUPS_MAX + rule->group;
	}
	return -1;
}

INLINE union bucket bucket_at(__u64 group, __u64 index)
{
	volatile struct bank *bank = active_bank();
	return (union bucket){ .word = bank ? bank->buckets[group % GROUPS_MAX][index] : 0 };
}

// The bucket that decides what has no ports: ARP, neighbour discovery and ping.
INLINE union bucket bucket_of_host(struct address client)
{
	return bucket_at(0, hash(client, 0));
}

INLINE bool has_ports(__u8 protocol)
{
	return protocol == TCP || protocol == UDP;
}

// Returns false when no rule applies.
INLINE bool bucket_of_flow(const struct ip *ip, __u32 index, const struct flow *flow, union bucket *bucket)
{
	int rule = search_rules(index << 24 | flow->protocol << 16 | bpf_ntohs(flow->ports.destination));
	if (rule < 0)
		return false;
	__u32 spread = (__u32)rule / GROUPS_MAX;
	__u64 extra = spread == ON_ADDR ? 0 : bpf_ntohs(flow->ports.source);
	if (spread == ON_IP_ID && flow->protocol == UDP && !ip->is_v6)
		extra = ip->id;
	*bucket = bucket_at(rule, hash(flow->client, extra));
	return true;
}

// The flow of a TCP or UDP packet. Returns false when the header is cut short.
INLINE bool parse_transport(const struct frame *frame, const struct ip *ip, struct flow *flow)
{
	struct {
		struct ports ports;
		__be32 sequence, acknowledged;
		__u8 length, flags;
		__be16 window;
	} header ALIGNED;
	*flow = (struct flow){ .client = ip->source, .protocol = ip->protocol };
	if (ip->protocol == TCP) {
		if (!LOAD(frame, ip->payload, header))
			return false;
		flow->needs_socket = (header.flags & (TCP_SYN | TCP_ACK)) != TCP_SYN;
	} else if (!load(frame, ip->payload, &header, 8)) {
		return false;
	}
	flow->ports = header.ports;
	return true;
}

INLINE bool is_icmp_error(bool is_v6, __u8 type)
{
	// Destination unreachable, time exceeded, parameter problem. RFC 4443 gives errors the lower half.
	return is_v6 ? type < 128 : type == 3 || type == 11 || type == 12;
}

// An ICMP error belongs to the flow whose packet it quotes, so that "packet too big" reaches the server that sent it.
INLINE bool parse_icmp(const struct frame *frame, const struct ip *ip, struct flow *flow)
{
	__u8 header[8] ALIGNED;
	struct ports ports ALIGNED;
	struct ip quoted;
	*flow = (struct flow){ .client = ip->source, .protocol = ICMP };
	if (!LOAD(frame, ip->payload, header))
		return false;
	if (!is_icmp_error(ip->is_v6, header[0]))
		return true;
	if (!parse_ip(frame, ip->payload + sizeof(header), &quoted) || !is_same(quoted.source, ip->destination))
		return false;
	flow->client = quoted.destination;
	if (!find_payload(frame, &quoted))
		return false;
	if (quoted.piece == LATER_FRAGMENT || !has_ports(quoted.protocol))
		return true;
	if (!LOAD(frame, quoted.payload, ports))
		return false;
	flow->ports = (struct ports){ ports.destination, ports.source };
	flow->protocol = quoted.protocol;
	flow->needs_socket = quoted.protocol == TCP;
	return true;
}
