// Reads the headers of a frame. Nothing here knows about farms.
#pragma once

#include "layout.h"

#define ETHER_IPV4 bpf_htons(0x0800)
#define ETHER_ARP bpf_htons(0x0806)
#define ETHER_VLAN bpf_htons(0x8100)
#define ETHER_IPV6 bpf_htons(0x86dd)
#define ETHER_QINQ bpf_htons(0x88a8)

#define VLAN_TAGS_MAX 2
#define EXTENSIONS_MAX 6

enum protocol { HOP_BY_HOP = 0, ICMP = 1, TCP = 6, UDP = 17, ROUTING = 43, FRAGMENT = 44, ICMPV6 = 58, OPTIONS = 60 };

// Keeps the compiler from reasoning about a value in ways that the verifier cannot follow.
#define OPAQUE(value) asm volatile("" : "+r"(value))

struct frame {
	struct __sk_buff *skb; // none when only `data` is read
	void *data, *end;
	__u64 length;
	mac_t to, from;
	__u64 network; // offset of the header that `ether_type` names
	__be16 ether_type;
};

enum piece { WHOLE, FIRST_FRAGMENT, LATER_FRAGMENT };

struct ip {
	struct address source, destination;
	__u64 payload; // offset
	__u32 id;
	enum piece piece;
	__u8 protocol, hops;
	bool is_v6, is_valid;
};

struct ipv4_header {
	__u8 version_and_length, service;
	__be16 length, id, fragment;
	__u8 hops, protocol;
	__be16 checksum;
	__be32 source, destination;
};

struct ipv6_header {
	__u8 version, flow[3];
	__be16 length;
	__u8 protocol, hops;
	struct address source, destination;
};

struct ports {
	__be16 source, destination;
};

// Copies bytes of the frame to `to`, which is ALIGNED. Under tc the helper fetches what a driver has left in pages.
INLINE bool load(const struct frame *frame, __u64 offset, void *to, const __u32 size)
{
	void *from = frame->data + offset;
	OPAQUE(from);
	if (__builtin_expect(from + size <= frame->end, 1)) {
		__builtin_memcpy(__builtin_assume_aligned(to, 8), __builtin_assume_aligned(from, 8), size);
		return true;
	}
	return frame->skb && bpf_skb_load_bytes(frame->skb, offset, to, size) == 0;
}

#define LOAD(frame, offset, to) load(frame, offset, &(to), sizeof(to))

INLINE struct address mapped(__be32 v4)
{
	return (struct address){ 0, (__u64)v4 << 32 | 0xffff0000 };
}

INLINE bool is_same(struct address a, struct address b)
{
	return a.front == b.front && a.back == b.back;
}

INLINE bool parse_ethernet(struct frame *frame)
{
	if (frame->data + 14 > frame->end)
		return false;
	frame->to = *(__u64 *)frame->data << 16 >> 16;
	frame->from = *(__u64 *)(frame->data + 4) >> 16;
	frame->ether_type = *(__be16 *)(frame->data + 12);
	frame->network = 14;
	for (int i = 0; i < VLAN_TAGS_MAX; i++) {
		__be16 tag[2] ALIGNED;
		if (frame->ether_type != ETHER_VLAN && frame->ether_type != ETHER_QINQ)
			break;
		if (!LOAD(frame, frame->network, tag))
			return false;
		frame->ether_type = tag[1];
		frame->network += sizeof(tag);
	}
	return true;
}

INLINE bool parse_skb(struct __sk_buff *skb, struct frame *frame)
{
	frame->skb = skb;
	frame->data = (void *)(long)skb->data;
	frame->end = (void *)(long)skb->data_end;
	frame->length = skb->len;
	return parse_ethernet(frame);
}

INLINE bool parse_ipv4(const struct frame *frame, __u64 offset, struct ip *ip)
{
	struct ipv4_header header ALIGNED;
	if (!LOAD(frame, offset, header))
		return false;
	__u64 size = (header.version_and_length & 15) * 4;
	*ip = (struct ip){
		.source = mapped(header.source),
		.destination = mapped(header.destination),
		.payload = offset + size,
		.id = bpf_ntohs(header.id),
		.protocol = header.protocol,
		.hops = header.hops,
		.is_valid = header.version_and_length >= 0x45 && header.version_and_length <= 0x4f,
	};
	if (header.fragment & bpf_htons(0x3fff))
		ip->piece = header.fragment & bpf_htons(0x1fff) ? LATER_FRAGMENT : FIRST_FRAGMENT;
	return true;
}

INLINE bool parse_ipv6(const struct frame *frame, __u64 offset, struct ip *ip)
{
	struct ipv6_header header;
	if (!LOAD(frame, offset, header))
		return false;
	*ip = (struct ip){
		.source = header.source,
		.destination = header.destination,
		.payload = offset + sizeof(header),
		.protocol = header.protocol,
		.hops = header.hops,
		.is_v6 = true,
		.is_valid = header.version >> 4 == 6,
	};
	return true;
}

// Reads the fixed part of the IP header at `offset`, in the version that the frame names.
INLINE bool parse_ip(const struct frame *frame, __u64 offset, struct ip *ip)
{
	if (frame->ether_type == ETHER_IPV4)
		return parse_ipv4(frame, offset, ip);
	return frame->ether_type == ETHER_IPV6 && parse_ipv6(frame, offset, ip);
}

INLINE bool is_at_extension(const struct ip *ip)
{
	const __u64 extensions = 1ull << HOP_BY_HOP | 1ull << ROUTING | 1ull << FRAGMENT | 1ull << OPTIONS;
	return ip->is_v6 && ip->piece != LATER_FRAGMENT && ip->protocol < 64 && (extensions >> ip->protocol & 1);
}

// Returns an offset unchanged. The verifier does not look through a global function, so it forgets by which of the many
// chains of extension headers the offset came about, and checks what follows once.
__noinline int any_offset(int offset)
{
	OPAQUE(offset);
	return offset;
}

// Moves `payload` past the extension headers. Returns false for a broken packet. Only for tc.
INLINE bool find_payload(const struct frame *frame, struct ip *ip)
{
	if (!ip->is_valid)
		return false;
#pragma nounroll
	for (int i = 0; is_at_extension(ip); i++) {
		struct {
			__u8 next, length;
			__be16 fragment;
			__be32 id;
		} header ALIGNED;
		if (i == EXTENSIONS_MAX || bpf_skb_load_bytes(frame->skb, ip->payload, &header, sizeof(header)))
			return false;
		if (ip->protocol == FRAGMENT) {
			ip->piece = header.fragment & bpf_htons(0xfff8) ? LATER_FRAGMENT : FIRST_FRAGMENT;
			ip->id = header.id;
			header.length = 0;
		}
		// The longest chains of a packet and of the one it quotes stay below the mask.
		ip->payload = any_offset(ip->payload + 8 + header.length * 8) & 0x7fff;
		ip->protocol = header.next;
	}
	return ip->payload <= frame->length;
}
