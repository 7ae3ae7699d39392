// The cheapest programs that are possible at each hook. They show what the sender, the veth and the hook cost by themselves.

#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

SEC("xdp")
int xdp_pass(struct xdp_md *context)
{
	return XDP_PASS;
}

SEC("xdp")
int xdp_drop(struct xdp_md *context)
{
	return XDP_DROP;
}

SEC("classifier")
int tc_drop(struct __sk_buff *skb)
{
	return BPF_DROP;
}

char program_license[] SEC("license") = "MIT OR Apache-2.0";
