package demo

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// Addresses of the sample inventory.
const (
	university  = "203.0.113.0/24"
	resolver    = "203.0.113.10/32"
	natAddress  = "203.0.113.6/32" // the university's end of its link
	mailServer  = "203.0.113.25/32"
	schoolLink  = "198.51.100.3/32"
	webServer   = "192.0.2.44/32"
	surveyHost  = "192.0.2.99/32"
	collegeWeb  = "198.18.0.80/32"
	clinicWeb   = "198.18.1.80/32"
	collegeLink = "198.51.100.7/32"
)

// service is one kind of simulated traffic to one address.
type service struct {
	name    string
	target  netip.Prefix
	streams []sim.Stream
}

func newService(name, target string, streams ...sim.Stream) service {
	return service{name, netip.MustParsePrefix(target), streams}
}

const (
	tcp, udp      = 6, 17
	syn, psh, ack = int(flowspec.SYN), int(flowspec.PSH), int(flowspec.ACK)
)

type values = sim.Values

func dnsResponses(pps float64) sim.Stream {
	return sim.Stream{PPS: pps, Protocol: udp, From: values{{53}}, Size: values{{70, 200}, {70, 200}, {200, 540}}, Crowd: 1, Sources: 3000}
}

// tcpConnections returns a stream of packets of established TCP connections, with the given source
// and destination ports.
func tcpConnections(pps float64, from, to values) sim.Stream {
	return sim.Stream{
		PPS: pps, Protocol: tcp, From: from, To: to, Size: values{{52}, {1500}, {1500}, {70, 1400}},
		Flags: values{{ack}, {ack}, {ack | psh}}, Crowd: 2, Sources: 900, Flows: 2000,
	}
}

// universityTraffic returns the legitimate traffic on which the demo measures the collateral damage
// of the rules.
func universityTraffic() []service {
	return []service{
		newService("DNS responses to the resolver", resolver, dnsResponses(8000)),
		newService("DNS responses to the link (NAT)", natAddress, dnsResponses(4000)),
		newService("HTTPS to the link (NAT)", natAddress, tcpConnections(9000, values{{443}}, nil)),
		newService("SMTP to the mail server", mailServer, tcpConnections(4000, nil, values{{25}})),
	}
}

// otherTraffic returns the legitimate traffic of the customers other than the university.
func otherTraffic() []service {
	handshakes := sim.Stream{PPS: 3000, Protocol: tcp, To: values{{443}}, Size: values{{52}, {60}, {64}}, Flags: values{{syn}}, Crowd: 2, Sources: 900}
	return []service{
		newService("HTTPS to the school", schoolLink, tcpConnections(4000, values{{443}}, nil)),
		newService("HTTPS to the web server", webServer, tcpConnections(8000, nil, values{{443}}), handshakes),
		newService("HTTPS to the clinic", clinicWeb, tcpConnections(2000, nil, values{{443}})),
	}
}

// dnsAmplification returns the attack on the resolver: about 2.4 Gbps of large DNS responses, some
// of them fragmented.
func dnsAmplification() service {
	whole := sim.Stream{PPS: 120e3, Protocol: udp, From: values{{53}}, Size: values{{1200, 1500}}, Crowd: 3, Sources: 4000}
	first, rest := whole, whole
	first.PPS = 60e3
	first.Size = values{{1500}}
	first.Fragment = flowspec.FirstFragment
	rest.PPS = 60e3
	rest.Size = values{{300, 1400}}
	rest.Fragment = flowspec.IsFragment | flowspec.LastFragment
	return newService("DNS amplification", resolver, whole, first, rest)
}

// ntpSurvey returns about 200 Mbps of legitimate responses from thousands of NTP servers that the
// laboratory has queried. In flow data, they look like an amplification attack.
func ntpSurvey() service { return ntpSurveyAtRate(surveyPackets) }

// surveyPackets is the NTP survey's rate in packets per second, well above the detector's
// threshold.
const surveyPackets = 55e3

// surveyGrowth returns additional survey traffic that raises the rate by half. That is enough for a
// new detection, but stays below the exception's limit of twice the observed rate.
func surveyGrowth() service { return ntpSurveyAtRate(surveyPackets / 2) }

func ntpSurveyAtRate(packets float64) service {
	return newService("NTP survey", surveyHost, sim.Stream{PPS: packets, Protocol: udp, From: values{{123}}, Size: values{{400, 500}}, Crowd: 5, Sources: 20000})
}

// laterAttacks returns the attacks that start when Config.Keep leaves the demo running: one that is
// mitigated automatically, and one on a link, which needs an operator.
func laterAttacks() []service {
	return []service{
		newService("SYN flood", webServer, sim.Stream{PPS: 120e3, Protocol: tcp, To: values{{443}}, Size: values{{40}}, Flags: values{{syn}}}),
		newService("NTP amplification", schoolLink, sim.Stream{PPS: 80e3, Protocol: udp, From: values{{123}}, Size: values{{468}}, Crowd: 4, Sources: 1500}),
	}
}

// clinicAttack returns an attack on a customer in observe mode, so that the detector's rule is
// prepared for an operator.
func clinicAttack() service {
	return newService("SSDP amplification", clinicWeb, sim.Stream{PPS: 200e3, Protocol: udp, From: values{{1900}}, Size: values{{280, 420}}, Crowd: 8, Sources: 2500})
}

// collegeTraffic returns the legitimate traffic on the second transit circuit.
func collegeTraffic() []service {
	return []service{
		newService("HTTPS to the college's web server", collegeWeb, tcpConnections(200e3, nil, values{{443}})),
		newService("HTTPS to the college's link (NAT)", collegeLink, tcpConnections(300e3, values{{443}}, nil)),
	}
}

// circuitFloods returns two attacks of about 50 Gbps, of which each alone fills the second transit
// circuit. The provider gets a FlowSpec rule against the first. The second targets a link, so only
// a request to the provider stops it.
func circuitFloods() []service {
	return []service{
		newService("Memcached amplification", collegeWeb, sim.Stream{PPS: 4.4e6, Protocol: udp, From: values{{11211}}, Size: values{{1428}}, Crowd: 6, Sources: 900}),
		newService("CLDAP amplification", collegeLink, sim.Stream{PPS: 4.4e6, Protocol: udp, From: values{{389}}, Size: values{{1300, 1500}}, Crowd: 7, Sources: 2000}),
	}
}
