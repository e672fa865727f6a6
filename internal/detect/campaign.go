package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// campaignSites is how many customers must get unwanted traffic at once for their samples to be pooled.
	campaignSites = 4
	// memberShare is the part of its threshold from which a customer takes part in a campaign.
	memberShare = 0.1
	// campaignHold is how long, in seconds, a campaign and its signatures outlast its excess. Rules for the first victims lower that.
	campaignHold = 60
	// poolInterval is the time between two derivations from pooled samples, in seconds.
	poolInterval = 2
	// poolSites bounds the customers whose samples one derivation takes.
	poolSites = 256
)

// campaignThreshold returns the unwanted traffic to all customers together that makes a campaign. Its packet rate is above that of
// an Internet-wide scan.
func campaignThreshold() signature.Rate { return signature.Rate{Bits: 500e6, Packets: 500e3} }

// campaign is an attack on many customers that may be too weak, or too thinly sampled, to be found at each of them.
type campaign struct {
	left       float64 // seconds
	members    []*site // that have excess now
	derived    float64 // Detector.observed at the last derivation
	signatures []flowspec.Match
}

// circuit is a link that customers share.
type circuit struct {
	campaign
	capacity float64
	sites    []*site
	load     siteLoad // of all sites, at their last analyses
}

// full reports whether the circuit, which may be nil, has been full lately.
func (c *circuit) full() bool { return c != nil && c.left > 0 }

// siteLoad is what a site puts on its circuit.
type siteLoad struct {
	passing, variance, usual signature.Rate
	offered                  float64 // bits per second before rate limits
}

func (l siteLoad) plus(o siteLoad, sign float64) siteLoad {
	return siteLoad{
		passing:  l.passing.Plus(o.passing.Times(sign)),
		variance: l.variance.Plus(o.variance.Times(sign)),
		usual:    l.usual.Plus(o.usual.Times(sign)),
		offered:  l.offered + sign*o.offered,
	}
}

// load returns the site's load: as analyzed during an episode, since the meters take a long flow record for a burst.
func (s *site) load() siteLoad {
	l := siteLoad{passing: s.usual, offered: s.usual.Bits}
	if s.episode != nil && s.episode.analyzed > 0 {
		l = s.episode.load
	}
	l.usual = s.usual
	if s.episode != nil && s.episode.age > 0 { // the meters have learned the start of the excess
		l.usual = s.episode.reference.load
	}
	return l
}

// lineWithout returns the circuit with the load of all but some of its sites.
func (c *circuit) lineWithout(own siteLoad) signature.Bottleneck {
	others := c.load.plus(own, -1)
	return signature.Bottleneck{
		Capacity:      signature.Rate{Bits: c.capacity},
		Usual:         c.load.usual,
		Elsewhere:     others.passing,
		Variance:      signature.Rate{Bits: max(others.variance.Bits, 0), Packets: max(others.variance.Packets, 0)},
		Neighbours:    others.usual,
		RivalsOffered: max(others.offered-others.usual.Bits, 0),
		RivalsPassed:  max(others.passing.Bits-others.usual.Bits, 0),
	}
}

// joinCircuits groups the sites by the circuits that they declare.
func (d *Detector) joinCircuits() {
	byName := map[string]*circuit{}
	d.circuits = nil
	for _, s := range d.sites {
		s.circuit = nil
		if s.Circuit == "" || s.CircuitCapacity <= 0 {
			continue
		}
		if byName[s.Circuit] == nil {
			byName[s.Circuit] = &circuit{capacity: s.CircuitCapacity}
			d.circuits = append(d.circuits, byName[s.Circuit])
		}
		s.circuit = byName[s.Circuit]
		s.circuit.sites = append(s.circuit.sites, s)
	}
}

// triggerCampaigns opens episodes at the customers that share unwanted traffic, or a full circuit.
func (d *Detector) triggerCampaigns(elapsed float64) {
	var all meter
	var touched int
	sites := d.sites
	if len(d.foreign) > 0 {
		sites = slices.Concat(d.sites, d.foreign)
	}
	for _, s := range sites {
		m := s.unwanted
		if m.recent.Reaches(s.threshold) { // one large victim makes no campaign
			m.recent = m.recent.Times(min(s.threshold.Bits/m.recent.Bits, s.threshold.Packets/m.recent.Packets))
			m.variance = 0
		}
		all.add(&m)
		if m.growth().Reaches(s.threshold.Times(memberShare)) {
			touched++
		}
	}
	hot := touched >= campaignSites && all.excess().Reaches(campaignThreshold())
	d.advance(&d.network, hot, elapsed, sites, func(s *site) signature.Rate { return s.unwanted.growth() })

	for _, c := range d.circuits {
		var bits float64
		c.load = siteLoad{}
		for _, s := range c.sites {
			bits += s.recent.Wire()
			c.load = c.load.plus(s.load(), 1)
		}
		d.advance(&c.campaign, bits > c.capacity, elapsed, c.sites, func(s *site) signature.Rate {
			whole := meter{recent: s.recent, usual: s.usual}
			return whole.growth()
		})
	}
}

// advance runs a campaign's time, and triggers the sites that have their part of its excess.
func (d *Detector) advance(c *campaign, hot bool, elapsed float64, sites []*site, growth func(*site) signature.Rate) {
	c.left -= elapsed
	if hot {
		c.left = campaignHold
	}
	c.members = c.members[:0]
	if c.left <= 0 {
		c.signatures = nil
		return
	}
	for _, s := range sites {
		if excess := growth(s); excess.Reaches(s.threshold.Times(memberShare)) {
			d.exciteAll(s)
			d.openEpisode(s)
			s.episode.trigger(excess)
			c.members = append(c.members, s)
		}
	}
}

// poolEvidence derives the signatures of each campaign from the samples of all its members.
func (d *Detector) poolEvidence() {
	d.derivePooled(&d.network, nil)
	for _, c := range d.circuits {
		d.derivePooled(&c.campaign, c)
	}
}

func (d *Detector) derivePooled(c *campaign, shared *circuit) {
	if len(c.members) < 2 || d.observed-c.derived < poolInterval {
		return
	}
	c.derived = d.observed
	members := c.members[:min(len(c.members), poolSites)]
	var signatures []flowspec.Match
	for _, everything := range []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
		family := space.FamilyOf(everything)
		in := d.pooledInput(members, everything, shared)
		in.Previous = slices.DeleteFunc(slices.Clone(c.signatures), func(m flowspec.Match) bool { return m.Family != family })
		in.Without = d.cluster.unsupported[family]
		in.Routers = d.cluster.room(family, len(members), nil)
		in.Protected = d.cluster.isProtected
		if r := signature.Derive(in); r.Verdict == signature.Separable {
			in.Previous = r.Matches()
		}
		signatures = append(signatures, in.Previous...)
	}
	c.signatures = signatures
}

// pooledInput returns the members' samples of one family as those of one target, without what their rules match already.
func (d *Detector) pooledInput(members []*site, everything netip.Prefix, shared *circuit) (in signature.Input) {
	targets := []netip.Prefix{everything}
	current := pool{Seconds: 1}
	baseline := pool{Seconds: 1}
	var own siteLoad
	for _, s := range members {
		window := s.episode.current(longWindow)
		window.Samples = slices.DeleteFunc(window.Samples, func(x sample) bool {
			_, covered := s.covering(&x, x.link)
			excluded := x.passive || x.link || covered != nil
			return excluded || !everything.Contains(x.destination())
		})
		if len(window.Samples) == 0 {
			continue
		}
		current.add(pool{d.thin(window.Samples, windowSamples), window.Seconds})
		learned := s.baselineOf(targets, false, maxPerZone/len(members), &d.thinner)
		baseline.add(learned)
		in.Learning = in.Learning || d.tooShort(learned)
		in.Services = append(in.Services, s.Services...)
		own = own.plus(s.load(), 1)
	}
	current.Samples = d.thin(current.Samples, windowSamples)
	baseline.Samples = d.thin(baseline.Samples, maxPerZone)
	in.Current = current.window(targets)
	in.Baseline = baseline.window(targets)
	if shared != nil {
		in.Line = shared.lineWithout(own)
	} else {
		in.Learning = true // different lines: only unwanted traffic has a reason in common
	}
	return in
}

// pooledFor returns the signatures of the campaigns that a site may be part of.
func (d *Detector) pooledFor(s *site) []flowspec.Match {
	if s.circuit == nil {
		return d.network.signatures
	}
	return slices.Concat(d.network.signatures, s.circuit.signatures)
}
