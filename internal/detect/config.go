package detect

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// Settings holds the contents of the detection config file. The zero value selects the defaults.
type Settings struct {
	Observe    bool               `yaml:"observe"`
	MinRate    bitRate            `yaml:"min_rate"`
	MinPackets packetRate         `yaml:"min_packets"`
	Trusted    []trustedPrefix    `yaml:"trusted"`
	Learn      time.Duration      `yaml:"learn"`
	Customers  []customerOverride `yaml:"customers"`

	// ignoresDocumentMode is true if the mode in the cluster's documents has no effect.
	ignoresDocumentMode bool
	// observesByDefault is true if observe mode applies unless the cluster's documents state a
	// mode.
	observesByDefault bool
}

// customerOverride holds the settings of one customer in the detection config file.
type customerOverride struct {
	ID         string          `yaml:"id"`
	Observe    *bool           `yaml:"observe"`
	MinRate    bitRate         `yaml:"min_rate"`
	MinPackets packetRate      `yaml:"min_packets"`
	Trusted    []trustedPrefix `yaml:"trusted"`
}

// ParseSettings parses and validates the contents of a detection config file. The argument file is
// the name to use in error messages.
func ParseSettings(file string, data []byte) (Settings, error) {
	var s Settings
	if err := strict.Load(file, data, &s); err != nil {
		return Settings{}, err
	}
	if s.Learn != 0 && (s.Learn < 5*time.Second || s.Learn > baselineTime*time.Second) {
		return Settings{}, fmt.Errorf("%s: learn: %s is not between 5s and 24h", file, s.Learn)
	}
	seen := map[string]bool{}
	for i, o := range s.Customers {
		if o.ID == "" {
			return Settings{}, fmt.Errorf("%s: customers[%d]: id is missing; see tidegate customer list", file, i)
		}
		if seen[o.ID] {
			return Settings{}, fmt.Errorf("%s: customers[%d]: %q is listed twice; merge the entries", file, i, o.ID)
		}
		seen[o.ID] = true
	}
	return s, nil
}

// ObserveAll puts every customer into observe mode, regardless of the config file.
func (s *Settings) ObserveAll() {
	s.Observe = true
	for i := range s.Customers {
		s.Customers[i].Observe = nil
	}
}

// ObserveUntilLive makes observe mode the default for customers for which the cluster's documents
// state no mode.
func (s *Settings) ObserveUntilLive() { s.observesByDefault = true }

// isObserveMode reports whether a mode from the cluster's documents, which may be empty, selects
// observe mode.
func (s *Settings) isObserveMode(mode string) bool {
	waits := mode == "" && s.observesByDefault
	return (mode == observeMode || waits) && !s.ignoresDocumentMode
}

// MitigateAll takes every customer out of observe mode, regardless of the config file and the
// cluster's documents. It is intended for replays.
func (s *Settings) MitigateAll() {
	s.ObserveAll()
	s.Observe = false
	s.ignoresDocumentMode = true
}

type (
	bitRate       float64
	packetRate    float64
	trustedPrefix netip.Prefix
)

func (r *bitRate) UnmarshalText(text []byte) error {
	return parseThreshold((*float64)(r), text, spelling.Bits, 1000, "1kbps")
}

func (r *packetRate) UnmarshalText(text []byte) error {
	return parseThreshold((*float64)(r), text, spelling.Packets, 1, "1pps")
}

// parseThreshold parses a rate in the given unit into out. It returns an error if the rate is below
// the argument least, which the message shows as leastText, or is ambiguous.
func parseThreshold(out *float64, text []byte, unit spelling.Unit, least float64, leastText string) (err error) {
	if *out, err = spelling.Measured(string(text), unit); err == nil && *out < least {
		return fmt.Errorf("%q is below %s; check the unit, or omit the key for the default", text, leastText)
	}
	return cmp.Or(err, userinput.CheckRate(string(text), unit))
}

func (s *trustedPrefix) UnmarshalText(text []byte) error {
	p, err := spelling.Prefix(string(text))
	const widest = 8 // No organisation has more addresses than a /8.
	if err == nil && p.Bits() < widest {
		return fmt.Errorf("%s is shorter than /%d, and would hide attacks from all its addresses; list the sources that you trust", p, widest)
	}
	*s = trustedPrefix(p)
	return err
}

// customerConfig combines a customer's inventory data with the detection settings that apply to it.
type customerConfig struct {
	Customer
	threshold signature.Rate // excess rate that counts as an attack
	// hasExplicitThreshold is true if the operator has set the threshold. It then applies even on
	// an overloaded line.
	hasExplicitThreshold bool
	// defaultedKey is min_rate or min_packets if that key has its default although the other one is
	// raised. Either threshold suffices, so the raised one may have no effect.
	defaultedKey string
	observe      bool
	// observeForced is true if the flags or the config file select observe mode, regardless of the
	// cluster's documents.
	observeForced bool
	// trusted holds the config file's trusted sources for all customers, and those for this
	// customer.
	trusted [2][]trustedPrefix
}

// configFor returns the effective configuration of a customer, merged from the config file and the
// cluster's documents. In each of them, the customer's value overrides the network-wide one.
// Observe mode applies if either selects it, and trusted sources are combined. If both set a
// threshold with the same scope, the document's value is used.
func (s *Settings) configFor(c Customer) *customerConfig {
	var own customerOverride
	if i := slices.IndexFunc(s.Customers, func(o customerOverride) bool { return o.ID == c.ID }); i >= 0 {
		own = s.Customers[i]
	}
	forced := *cmp.Or(own.Observe, &s.Observe)
	observe := forced || s.isObserveMode(cmp.Or(c.Own.Mode, c.Network.Mode))
	bits := cmp.Or(c.Own.MinRate, float64(own.MinRate), c.Network.MinRate, float64(s.MinRate))
	packets := cmp.Or(c.Own.MinPackets, float64(own.MinPackets), c.Network.MinPackets, float64(s.MinPackets))
	config := &customerConfig{
		Customer: c, observe: observe, observeForced: forced, trusted: [2][]trustedPrefix{s.Trusted, own.Trusted},
		hasExplicitThreshold: bits > 0 || packets > 0,
		threshold: signature.Rate{
			Bits:    cmp.Or(bits, min(maxThresholdShare*c.Capacity, defaultMinRate), defaultMinRate),
			Packets: cmp.Or(packets, c.defaultPacketThreshold()),
		},
	}
	switch {
	case bits > defaultMinRate && packets == 0:
		config.defaultedKey = "min_packets"
	case packets > defaultMinPackets && bits == 0:
		config.defaultedKey = "min_rate"
	}
	return config
}

// warnOfSingleThresholds logs one warning if any customers newly have only one raised threshold.
// The argument before holds the previous value of defaultedKey, by customer ID.
func (d *Detector) warnOfSingleThresholds(before map[string]string) {
	affected := slices.DeleteFunc(slices.Clone(d.customerStates), func(s *customerState) bool {
		return s.defaultedKey == "" || s.defaultedKey == before[s.ID] || isPseudoCustomer(s.ID)
	})
	if len(affected) > 0 {
		d.log.Warn("only one of min_rate and min_packets is raised, so traffic that reaches the default of the other threshold still counts as an attack; set both",
			"customer", affected[0].ID, "missing", affected[0].defaultedKey, "other_customers", len(affected)-1)
	}
}

// thresholdNote returns a sentence for operators if the excess is below the only threshold that
// they have raised, and "" otherwise. The sentence begins with a space.
func (p *customerConfig) thresholdNote(excess signature.Rate) string {
	switch {
	case p.defaultedKey == "min_packets" && excess.Bits < p.threshold.Bits:
		return " It is below min_rate, but min_packets is not set, and its default applies."
	case p.defaultedKey == "min_rate" && excess.Packets < p.threshold.Packets:
		return " It is below min_packets, but min_rate is not set, and its default applies."
	}
	return ""
}

// defaultPacketThreshold returns the packet threshold of a customer that has none configured. It is
// low enough to notice a flood before it reaches a stated packet or connection capacity.
func (c *Customer) defaultPacketThreshold() float64 {
	threshold := defaultMinPackets
	for _, capacity := range []float64{c.PacketCapacity, c.ConnectionCapacity} {
		if capacity > 0 {
			threshold = min(threshold, maxThresholdShare*capacity)
		}
	}
	return threshold
}

// trusts reports whether the config file or the cluster's documents list the address as a trusted
// source for this customer.
func (p *customerConfig) trusts(a netip.Addr) bool {
	has := func(s trustedPrefix) bool { return netip.Prefix(s).Contains(a) }
	documented := anyContains(p.Network.Trusted, a) || anyContains(p.Own.Trusted, a)
	return documented || slices.ContainsFunc(p.trusted[0], has) || slices.ContainsFunc(p.trusted[1], has)
}
