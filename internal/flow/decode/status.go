package decode

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/unknown"
)

// RateOrigin says where an exporter's sampling rate comes from.
type RateOrigin string

// The origins of a sampling rate.
const (
	RateUnknown    RateOrigin = "unknown"     // neither exported nor configured: the flows give no traffic figure
	RateExported   RateOrigin = "exported"    // in the flows, or in options data
	RateConfigured RateOrigin = "configured"  // by --sampling; the exporter sends none, or the same
	RateOverridden RateOrigin = "overridden"  // by --sampling, against Status.ExportedRate
	RateSamplePool RateOrigin = "sample-pool" // an sFlow agent drops samples, so the rate is above Status.ExportedRate
)

// Status is what the decoder knows of an exporter.
type Status struct {
	Address  netip.Addr
	Protocol string    // of its last datagram, such as "sFlow v5"
	Flows    uint64    // since the start
	LastFlow time.Time // zero if it has sent none, or only flows whose template is missing

	// MinRate and MaxRate are the sampling rates of its recent flows. They differ if its interfaces or samplers do. Zero is unknown.
	MinRate, MaxRate uint64
	RateOrigin       RateOrigin // RateUnknown if any recent flow had no rate
	ExportedRate     uint64     // the highest that it reported recently; 0: none
	SamplesFlows     bool       // it samples whole flows instead of packets

	// ActiveTimeout and InactiveTimeout are those that it exports; 0: none. sFlow has no timeouts.
	ActiveTimeout, InactiveTimeout time.Duration
	LongestFlow                    time.Duration // of its recent records: a lower bound of the active timeout

	// Overhead is how many octets it counts for each packet beside the IP packet. Until that is known, rules match a range of lengths.
	Overhead      uint8
	OverheadKnown bool
	Missing       unknown.Fields // what most of its recent flows lack
}

// Status returns what is known of an exporter.
func (d *Decoder) Status(address netip.Addr) Status {
	if e := d.exporters[address]; e != nil {
		return e.status
	}
	return Status{Address: address, RateOrigin: RateUnknown}
}
