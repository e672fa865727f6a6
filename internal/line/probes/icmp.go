package probes

import (
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// echoHeaderLen is the length of an ICMP echo header in bytes.
const echoHeaderLen = 8

// icmpNumbers holds the IP protocol number and the message types of ICMP (RFC 792) or ICMPv6
// (RFC 4443).
type icmpNumbers struct{ protocol, request, reply, timeExceeded uint8 }

func icmpNumbersFor(v6 bool) icmpNumbers {
	if v6 {
		return icmpNumbers{protocol: 58, request: 128, reply: 129, timeExceeded: 3}
	}
	return icmpNumbers{protocol: 1, request: 8, reply: 0, timeExceeded: 11}
}

// echoRequest returns an ICMP echo request that carries token and is padded so that the IP packet
// is size bytes long. For IPv6 the kernel fills in the checksum.
func echoRequest(v6 bool, size, id, sequence int, token Token) ([]byte, error) {
	message := icmp.Message{Type: ipv4.ICMPTypeEcho}
	header := ipv4.HeaderLen
	if v6 {
		message.Type = ipv6.ICMPTypeEchoRequest
		header = ipv6.HeaderLen
	}
	data := make([]byte, size-header-echoHeaderLen)
	copy(data, token[:])
	message.Body = &icmp.Echo{ID: id, Seq: sequence, Data: data}
	return message.Marshal(nil)
}

// replyToken extracts the token from an echo reply, which may be truncated. Packets from a raw IPv4
// socket start with the IP header, which it skips.
func replyToken(packet []byte, v6, raw bool) (token Token, ok bool) {
	if raw && !v6 && len(packet) > 0 {
		header := 4 * int(packet[0]&0x0f)
		packet = packet[min(header, len(packet)):]
	}
	if len(packet) < echoHeaderLen+len(token) || packet[0] != icmpNumbersFor(v6).reply {
		return token, false
	}
	return Token(packet[echoHeaderLen:]), true
}
