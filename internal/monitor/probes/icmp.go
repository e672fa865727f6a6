package probes

import (
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// echoHeader is the octets of an echo message before its data.
const echoHeader = 8

// icmpNumbers are those of RFC 792 or RFC 4443.
type icmpNumbers struct{ protocol, request, reply uint8 }

func icmpOf(v6 bool) icmpNumbers {
	if v6 {
		return icmpNumbers{protocol: 58, request: 128, reply: 129}
	}
	return icmpNumbers{protocol: 1, request: 8, reply: 0}
}

// echoRequest returns the ICMP message of an IP packet of size octets. The kernel fills in the checksum for IPv6.
func echoRequest(v6 bool, size, id, sequence int, token Token) ([]byte, error) {
	message := icmp.Message{Type: ipv4.ICMPTypeEcho}
	header := ipv4.HeaderLen
	if v6 {
		message.Type = ipv6.ICMPTypeEchoRequest
		header = ipv6.HeaderLen
	}
	data := make([]byte, size-header-echoHeader)
	copy(data, token[:])
	message.Body = &icmp.Echo{ID: id, Seq: sequence, Data: data}
	return message.Marshal(nil)
}

// replyToken returns the token of an echo reply, which may be truncated. A raw IPv4 socket includes the IP header.
func replyToken(packet []byte, v6, raw bool) (token Token, ok bool) {
	if raw && !v6 && len(packet) > 0 {
		header := 4 * int(packet[0]&0x0f)
		packet = packet[min(header, len(packet)):]
	}
	if len(packet) < echoHeader+len(token) || packet[0] != icmpOf(v6).reply {
		return token, false
	}
	return Token(packet[echoHeader:]), true
}

// hopsOf returns how many links a packet has crossed, given the initial TTLs that systems use.
func hopsOf(ttl int) int {
	initial := 255
	switch {
	case ttl <= 64:
		initial = 64
	case ttl <= 128:
		initial = 128
	}
	return initial - ttl + 1
}
