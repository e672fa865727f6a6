package main

// This file models the customers and their traffic. Changing the order of the random draws changes
// the traffic.

import (
	"fmt"
	"math"
	"math/rand/v2"
)

// customer is a simulated customer, with its access line and the state of its traffic model.
type customer struct {
	*customerKind
	// Rand generates the traffic. Sampling uses a separate generator, so that it does not change
	// the traffic.
	*rand.Rand
	line
	id         string
	number     int
	network    uint32  // first address of the official /22
	link       uint32  // the customer's end of a /31
	natAddress uint32  // 0 if the customer has no NAT
	peakRate   float64 // browsing traffic in the busiest hour, in bit/s
	// logActivityDrift is the logarithm of a slowly drifting factor by which the activity is
	// multiplied.
	logActivityDrift float64
	// partner is the address of the remote site for tunnels and backups.
	partner uint32
	// vpn holds the protocol and ports of the customer's tunnel. The protocol is 0 if there is no
	// tunnel.
	vpn          flow
	lessonsStart int // second of the day; used for schools

	backupAt       int // second of the day; -1 for no backup
	backupSize     float64
	receivesBackup bool

	// smallFlows, dns and visitors are permanent flows whose rates are updated every second.
	smallFlows, dns, visitors *flow
	// crowd is the number of additional visitors, as a multiple of the normal number. It moves
	// towards crowdGoal.
	crowd, crowdGoal float64
}

// newCustomer returns the customer with the given number. Its kind depends on the number, and its
// other properties are drawn from a generator seeded with seed and the number.
func newCustomer(seed uint64, number int) *customer {
	c := &customer{Rand: rand.New(rand.NewPCG(seed, hash64(uint64(number)))), number: number}
	for i, n := 0, number*13%50; n >= 0; i++ {
		c.customerKind = &customerKinds[i]
		n -= c.countPer50
	}
	c.id = fmt.Sprintf("%s%d", c.name, number)
	c.network = 100<<24 | 64<<16 + uint32(number)<<10
	c.link = 198<<24 | 18<<16 + uint32(2*number+1)
	c.capacity = c.capacities[c.IntN(len(c.capacities))] * mega
	c.peakRate = c.capacity * min(c.logNormal(c.peakUtilisation, .6), .4)
	if c.occursWithProbability(c.natShare) {
		c.natAddress = []uint32{c.link, c.network + 1}[c.IntN(2)]
	}
	c.partner = externalAddress(c.Uint64())
	c.lessonsStart = 8*hour + 300*c.IntN(4)
	c.backupAt = -1
	if c.name != "school" && c.name != "dorm" && c.occursWithProbability(.6) {
		c.backupAt = (22+c.IntN(6))%24*hour + c.IntN(60)
		c.receivesBackup = c.occursWithProbability(.4)
		c.backupSize = c.logNormal(min(c.capacity, giga)/8*600, .8)
	}
	if (c.name == "office" || c.name == "campus") && c.occursWithProbability(.5) {
		c.vpn = []flow{{proto: esp}, {proto: udp, sport: 4500, dport: 4500}, {proto: udp, sport: 51820, dport: 51820}}[c.IntN(3)]
	}
	c.addFlow(flow{app: "scans", proto: tcp, packetMix: scans, dst: c.network, hosts: 1024, inelastic: true, rateLimit: 100 * scans.meanBits})
	c.smallFlows = c.addFlow(flow{app: "pages", proto: tcp, packetMix: webPages, sport: 443, dst: c.hostAddress(100), inelastic: true})
	if c.natAddress == 0 {
		c.smallFlows.hosts = 400
	}
	c.dns = c.addFlow(flow{app: "dns", proto: udp, packetMix: dnsResponses, sport: 53, dst: c.hostAddress(53), inelastic: true})
	if c.name == "hosting" || c.name == "campus" {
		c.visitors = c.addFlow(flow{app: "visitors", proto: tcp, packetMix: webRequests, dport: 443, dst: c.hostAddress(80), inelastic: true})
	}
	return c
}

func (c *customer) occursWithProbability(p float64) bool { return c.Float64() < p }

// occursAtDailyRate reports whether an event that happens n times a day on average occurs in the current
// second.
func (c *customer) occursAtDailyRate(n float64) bool { return c.occursWithProbability(n / day) }

// logNormal returns a random value from a log-normal distribution.
func (c *customer) logNormal(median, sigma float64) float64 {
	return median * math.Exp(sigma*c.NormFloat64())
}

// hostAddress returns the nth address of the customer's prefix, or the NAT address if the customer
// has one.
func (c *customer) hostAddress(n int) uint32 {
	if c.natAddress != 0 {
		return c.natAddress
	}
	return c.network + uint32(n)
}

func (c *customer) randomClientAddress() uint32 { return c.hostAddress(100 + c.IntN(400)) }

func (c *customer) addFlow(f flow) *flow {
	f.key = c.Uint64()
	c.flows = append(c.flows, &f)
	return &f
}

// randomFlowSize returns a size in bytes from the distribution of flows above 1 MB at the AGH
// campus (see README.md). It interpolates between the published points with a power law.
func (c *customer) randomFlowSize() float64 {
	share := flowsAbove[0] * (1 - c.Float64())
	i := 0
	for i < 3 && share < flowsAbove[i+1] {
		i++
	}
	return mega * math.Pow(10, min(4.5, float64(i)+math.Log(flowsAbove[i]/share)/math.Log(flowsAbove[i]/flowsAbove[i+1])))
}

// newDownload returns a flow of one connection from a content server. Half of these flows are
// videos.
func (c *customer) newDownload() flow {
	f := flow{app: "download", proto: tcp, packetMix: segments, src: contentServerAddress(c.Uint64()), sport: 443, dst: c.randomClientAddress(), conns: 1}
	f.bytesLeft = c.randomFlowSize()
	f.rateLimit = min(c.logNormal(40*mega, 1), hostRate)
	if c.occursWithProbability(quicShare) {
		f.app = "quic-download"
		f.proto = udp
		f.packetMix = quic
	}
	if c.occursWithProbability(.5) {
		f.app = "video"
		f.videoRate = c.logNormal(3*mega, .6)
	}
	return f
}

// activityLevel returns the customer's activity in second t, relative to the busiest hour.
func (c *customer) activityLevel(t int) float64 {
	h := t % day / hour
	within := float64(t%hour) / hour
	level := (c.profile[h]*(1-within) + c.profile[(h+1)%24]*within) / 100
	if isWeekend(t) && c.profile == &workDay {
		level = min(level, .25)
	}
	if c.name == "school" {
		switch since := t%day - c.lessonsStart; {
		case isWeekend(t) || since < -1800 || since > 8*3300:
			level *= .2
		case since%3300 >= 2700: // This is a break between lessons.
			level *= 2
		}
	}
	return level
}

func isWeekend(t int) bool { return t/day%7 >= 5 }

// generateTraffic updates the rates of the customer's permanent flows, and adds the flows that
// start in second t.
func (c *customer) generateTraffic(t int) {
	// Traffic volumes are log-normal (Alasmar et al., INFOCOM 2019).
	c.logActivityDrift += -c.logActivityDrift/1800 + .3*math.Sqrt(2.0/1800)*c.NormFloat64()
	level := c.activityLevel(t) * math.Exp(c.logActivityDrift)
	rate := c.peakRate * level
	people := c.peakRate / (.3 * mega)
	working := !isWeekend(t) && t%day >= 8*hour && t%day < 16*hour

	c.smallFlows.rateLimit = c.logNormal(rate*smallFlowShare, .3)
	c.dns.rateLimit = c.smallFlows.rateLimit / 100
	for due := rate*(1-smallFlowShare)/8/meanDownload - c.ExpFloat64(); due > 0; due -= c.ExpFloat64() {
		c.addFlow(c.newDownload())
	}
	if c.occursAtDailyRate(level * (1 + people/100)) {
		c.addFlow(flow{
			app: "speed-test", proto: tcp, packetMix: segments, src: externalAddress(c.Uint64N(8)), sport: 8080, dst: c.randomClientAddress(), conns: 4 + c.IntN(5),
			until: t + 10 + c.IntN(6), rateLimit: min(c.logNormal(300*mega, .8), hostRate),
		})
	}
	if t%day == c.backupAt {
		f := flow{
			app: "backup", proto: tcp, packetMix: segments, src: c.partner, dport: 22, dst: c.hostAddress(20), conns: 1 + c.number%4,
			bytesLeft: c.logNormal(c.backupSize, .4), rateLimit: min(c.logNormal(500*mega, .4), hostRate),
		}
		if !c.receivesBackup {
			f = c.acksOfUpload(f)
		} else if c.vpn.proto != 0 {
			f = c.tunnelled(f)
		}
		c.addFlow(f)
	}
	if c.vpn.proto != 0 && c.occursWithProbability(.1*rate/8/meanDownload) {
		c.addFlow(c.tunnelled(flow{app: "file", conns: 1, bytesLeft: c.randomFlowSize(), rateLimit: min(c.logNormal(80*mega, .8), hostRate)}))
	}
	if c.visitors != nil {
		if c.occursAtDailyRate(1.0 / 7) { // Once a week, a newsletter or exam results cause a flash crowd.
			c.crowdGoal = c.logNormal(3, .5)
		}
		c.crowd += (c.crowdGoal - c.crowd) / 60
		c.crowdGoal *= 1 - 1.0/900
		c.visitors.rateLimit = min(c.logNormal(5000*level*(1+c.crowd), .2), 40000) * webRequests.meanBits
	}
	if working && c.profile == &workDay {
		c.generateWorkTraffic(t, people)
	}
	switch c.name {
	case "dorm":
		c.generateDormTraffic(t, level, people)
	case "lab":
		c.generateLabTraffic(t)
	}
}

// generateWorkTraffic adds the video calls, software updates and classroom videos that start in
// second t of working hours.
func (c *customer) generateWorkTraffic(t int, people float64) {
	meetingsBegin := t%hour < 180
	if c.name != "school" && meetingsBegin {
		for due := .05*people/180 - c.ExpFloat64(); due > 0; due -= c.ExpFloat64() {
			// Teams calls use UDP ports 3478 to 3481 and at most 4 Mbit/s.
			c.addFlow(flow{
				app: "call", proto: udp, packetMix: media, src: 52<<24 | 112<<16 + c.Uint32N(1<<18), sport: 3478 + uint16(c.IntN(4)), dst: c.randomClientAddress(),
				conns: 1, inelastic: true, until: t + 1500 + c.IntN(1800), rateLimit: min(c.logNormal(1.2*mega, .5), 4*mega),
			})
		}
	}
	if c.occursAtDailyRate(3.0 / 5) { // About once a week, a room of computers downloads an update.
		size := c.logNormal(500*mega, .6)
		network := cdnAddress(c.Uint64()) &^ 63
		for range 10 + c.IntN(20) {
			c.addFlow(flow{
				app: "os-update", proto: tcp, packetMix: segments, src: network + c.Uint32N(16), sport: 80, dst: c.randomClientAddress(), conns: 2,
				from: t + c.IntN(300), bytesLeft: size, rateLimit: min(c.logNormal(60*mega, .6), hostRate),
			})
		}
	}
	if c.name == "school" && c.occursAtDailyRate(3*people/100) { // A whole class opens the same video.
		f := c.newDownload()
		for range 25 {
			f.app = "class-video"
			f.dst = c.randomClientAddress()
			f.from = t + c.IntN(40)
			f.videoRate = 2.5 * mega
			f.bytesLeft = 100 * mega
			c.addFlow(f)
		}
	}
}

// generateDormTraffic adds a dormitory's game updates and torrents that start in second t.
func (c *customer) generateDormTraffic(t int, level, people float64) {
	games := level * people / 25
	if since := t%(7*day) - (day + 19*hour); since >= 0 && since < 2*hour {
		// A popular game releases its weekly patch on Tuesday at 19:00.
		games *= 8
	}
	if c.occursAtDailyRate(games) { // Steam opens about 20 connections (the bloat mailing list, April 2017).
		c.addFlow(flow{
			app: "game-update", proto: tcp, packetMix: segments, src: cdnAddress(c.Uint64()), servers: 4 + c.IntN(5), sport: 443, dst: c.randomClientAddress(), conns: 20,
			bytesLeft: min(c.logNormal(2*giga, 1.3), 100*giga), rateLimit: min(c.logNormal(250*mega, .7), hostRate),
		})
	}
	if c.occursAtDailyRate(level * people / 50) {
		f := flow{
			app: "torrent", proto: tcp, packetMix: segments, dst: c.randomClientAddress(), conns: 20 + c.IntN(60), from: t, ramp: 30,
			bytesLeft: min(c.logNormal(2*giga, 1), 60*giga), rateLimit: min(c.logNormal(80*mega, .8), hostRate),
		}
		if c.occursWithProbability(.6) {
			f.app = "torrent-utp"
			f.proto = udp
			f.packetMix = tunnel
			f.dport = ephemeralPort(c.Uint64())
		}
		c.addFlow(f)
	}
}

// generateLabTraffic adds a laboratory's data transfers and throughput tests that start in second
// t.
func (c *customer) generateLabTraffic(t int) {
	if c.occursAtDailyRate(200) {
		f := flow{
			app: "transfer", proto: tcp, packetMix: segments, src: externalAddress(100 + c.Uint64N(20)), servers: 1 + c.IntN(4), dst: c.hostAddress(10 + c.IntN(2)),
			conns: 4 << c.IntN(3), bytesLeft: min(c.logNormal(5*giga, 1.6), 2000*giga), rateLimit: min(c.logNormal(giga, 1), 9.5*giga),
		}
		if c.occursWithProbability(.5) {
			f = c.acksOfUpload(f)
		}
		c.addFlow(f)
	}
	if c.occursAtDailyRate(16) {
		c.addFlow(flow{
			app: "throughput-test", proto: tcp, packetMix: segments, src: externalAddress(200 + c.Uint64N(4)), dport: 5201, dst: c.hostAddress(12), conns: 1,
			until: t + 20, rateLimit: min(c.logNormal(5*giga, .5), 9.5*giga),
		})
	}
}

// acksOfUpload treats the transfer f as an upload, and returns its inbound traffic: one
// acknowledgement for every two to eight segments.
func (c *customer) acksOfUpload(f flow) flow {
	ratio := acks.meanBits / segments.meanBits / float64(2+c.IntN(7))
	f.app += "-acks"
	f.packetMix = acks
	f.sport, f.dport = f.dport, f.sport
	f.bytesLeft *= ratio
	f.rateLimit = min(f.rateLimit, .95*c.capacity) * ratio
	return f
}

// tunnelled returns f as it appears inside the customer's VPN tunnel from its partner site.
func (c *customer) tunnelled(f flow) flow {
	f.app = "vpn-" + f.app
	f.packetMix = tunnel
	f.src = c.partner
	f.dst = c.hostAddress(2)
	f.proto = c.vpn.proto
	f.sport = c.vpn.sport
	f.dport = c.vpn.dport
	return f
}

// contentServerAddress returns the address of a content server, chosen by the hash h. Three in four
// servers belong to a CDN.
func contentServerAddress(h uint64) uint32 {
	if h&3 == 0 {
		return externalAddress(h >> 2 % 50000)
	}
	return cdnAddress(h >> 2)
}

// cdnAddress returns the address of a CDN server, chosen by the hash h. There are eight networks,
// each with two /24s of 64 servers. The first network has about a third of the traffic.
func cdnAddress(h uint64) uint32 {
	network := [16]uint64{0, 0, 0, 0, 0, 1, 1, 1, 2, 2, 3, 3, 4, 5, 6, 7}[h&15]
	return externalAddress(1<<40+network)&^0xfff + uint32(h>>4&1)<<8 + uint32(h>>5&63)
}

// externalAddress maps n to a pseudo-random address outside the simulated network.
func externalAddress(n uint64) uint32 { return 20<<24 + uint32(hash64(n+1)%(79<<24)) }
func ephemeralPort(h uint64) uint16   { return 32768 + uint16(h%28000) }

// hash64 is the finalizer of SplitMix64.
func hash64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
