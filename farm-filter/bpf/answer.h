// Turns a question into its answer: ARP, neighbour discovery, and the self-test of another server.
//
// Every write goes through a helper. One direct write anywhere would make the kernel copy each shared frame first.
#pragma once

#include "place.h"

#define ETHER_SELF_TEST bpf_htons(0x88b5) // IEEE 802 local experimental
#define ALL_NODES_MAC 0x010000003333

// Ethernet, IPv4, their lengths, and the operation.
#define ARP_REQUEST bpf_cpu_to_be64(0x0001080006040001)
#define ARP_REPLY bpf_cpu_to_be64(0x0001080006040002)

#define SOLICITATION 135
#define ADVERTISEMENT 136
#define SOLICITED 0x40
#define OVERRIDE 0x20
#define TARGET_MAC_OPTION 0x0102 // type 2, one unit of 8 bytes

struct arp {
	__be64 kind;
	__u8 sender_mac[6];
	__be32 sender;
	__u8 target_mac[6];
	__be32 target;
} __attribute__((packed));

struct discovery {
	__u8 type, code;
	__be16 checksum;
	__u8 flags, reserved[3];
	struct address target;
};

enum self_test_step { ASK_REAL = 1, ASK_VIRTUAL, ANSWER };

struct self_test {
	mac_t virtual_mac;
	__u64 step;
};

// The MAC that neighbours shall send to.
INLINE mac_t advertised_mac(void)
{
	return settings.is_directed ? settings.own_mac : settings.virtual_mac;
}

// A switch also floods frames for the real MAC of another server, until it has learned that one.
INLINE bool is_sent_here(const struct frame *frame)
{
	return frame->to == advertised_mac() || frame->to == settings.own_mac;
}

INLINE bool address_to(struct __sk_buff *skb, mac_t to)
{
	mac_t own = settings.own_mac;
	__u64 both[2] = { to | own << 48, own >> 16 };
	return bpf_skb_store_bytes(skb, 0, both, 12, 0) == 0;
}

INLINE enum verdict reply(const struct frame *frame, mac_t to, const void *answer, __u32 size)
{
	if (bpf_skb_store_bytes(frame->skb, frame->network, answer, size, 0) || !address_to(frame->skb, to))
		return MALFORMED;
	return ANSWERED;
}

// All servers hear a question to a group or to the virtual MAC, so the bucket decides. Only this one hears the others.
INLINE enum verdict judge_question(const struct frame *frame, struct address asker)
{
	if (!(frame->to & 1) && !is_sent_here(frame))
		return MISADDRESSED;
	if (frame->to != settings.own_mac && !(bucket_of_host(asker).flags & OWN))
		return LEFT;
	return has_lease() ? ANSWERED : CLOSED;
}

INLINE enum verdict on_arp(const struct frame *frame)
{
	struct arp arp ALIGNED;
	if (!LOAD(frame, frame->network, arp) || address_index(mapped(arp.target), false) < 0)
		return NOT_OURS;
	__be32 asker = arp.sender;
	// The announcement of another server asks for its own address.
	if (arp.kind != ARP_REQUEST || asker == arp.target)
		return LEFT;
	enum verdict verdict = judge_question(frame, mapped(asker));
	if (verdict != ANSWERED)
		return verdict;
	mac_t mac = advertised_mac();
	arp.kind = ARP_REPLY;
	__builtin_memcpy(arp.target_mac, arp.sender_mac, 6);
	__builtin_memcpy(arp.sender_mac, &mac, 6);
	arp.sender = arp.target;
	arp.target = asker;
	return reply(frame, frame->from, &arp, sizeof(arp));
}

// RFC 4861, 7.2.4. A probe for duplicates has no source, so its answer goes to all nodes.
INLINE enum verdict advertise(const struct frame *frame, struct address asker, struct address target)
{
	const struct address all_nodes = { bpf_htons(0xff02), bpf_cpu_to_be64(1) };
	bool is_probe = !(asker.front | asker.back);
	struct {
		struct ipv6_header ip;
		struct discovery message;
		__u64 option;
	} answer = {
		{ .version = 6 << 4, .length = bpf_htons(32), .protocol = ICMPV6, .hops = 255, .source = target },
		{ .type = ADVERTISEMENT, .flags = is_probe ? OVERRIDE : SOLICITED | OVERRIDE, .target = target },
		advertised_mac() << 16 | TARGET_MAC_OPTION,
	};
	answer.ip.destination = asker;
	if (is_probe)
		answer.ip.destination = all_nodes;
	__u32 sum = bpf_csum_diff(0, 0, (__be32 *)&answer.ip.source, 64, bpf_htons(32 + ICMPV6));
	sum = (sum & 0xffff) + (sum >> 16);
	answer.message.checksum = ~(sum + (sum >> 16));
	if (bpf_skb_change_tail(frame->skb, frame->network + sizeof(answer), 0))
		return MALFORMED;
	return reply(frame, is_probe ? ALL_NODES_MAC : frame->from, &answer, sizeof(answer));
}

INLINE bool asks_for_farm(const struct frame *frame, const struct ip *ip, struct discovery *message)
{
	return ip->is_v6 && ip->protocol == ICMPV6 && LOAD(frame, ip->payload, *message) &&
	       message->type == SOLICITATION && address_index(message->target, true) >= 0;
}

INLINE enum verdict on_solicitation(const struct frame *frame, const struct ip *ip, const struct discovery *message)
{
	// RFC 4861, 7.1.1: a lower hop limit has passed a router.
	if (!ip->is_valid || ip->hops != 255 || message->code)
		return MALFORMED;
	enum verdict verdict = judge_question(frame, ip->source);
	return verdict == ANSWERED ? advertise(frame, ip->source, message->target) : verdict;
}

// Needs no lease, because servers that start together test each other.
INLINE enum verdict on_self_test(const struct frame *frame)
{
	struct self_test test;
	if (!LOAD(frame, frame->network, test) || test.virtual_mac != settings.virtual_mac)
		return NOT_OURS;
	if (test.step != ASK_REAL && test.step != ASK_VIRTUAL)
		return NOT_OURS;
	mac_t to = test.step == ASK_REAL ? frame->from : test.virtual_mac;
	test.step = ANSWER;
	return reply(frame, to, &test, sizeof(test));
}
