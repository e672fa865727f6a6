package heartbeat

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// slowActiveTimeout is the active flow timeout above which an attack with a few long flows is
// detected more than a minute late.
const slowActiveTimeout = 65 * time.Second

// exporterAdvice returns recommendations for an exporter's configuration, the most important first.
// The result is not empty for an exporter that is reported as unused; evaluateExporter relies on
// this.
func exporterAdvice(e collector.ExporterStatus, counts detect.ExporterStatus, f exporterFaults) []string {
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if e.Unreadable > 0 {
		add("About %.0f %% of its samples cannot be read: %s.", 100*e.Unreadable, e.UnreadableCause)
	}
	if f.noTemplate {
		add("Its records are dropped because their template is missing; configure it to send templates at least once a minute.")
	}
	if e.Ambiguous {
		add("In the flows from Kafka, %s.", decode.AmbiguousAdvice)
	}
	if f.onlyOutbound {
		add("Only traffic from customers is sampled; sample ingress on the transit and peering interfaces.")
	}
	switch {
	case f.ignoring:
		add("Detection ignores flows (%s): %s.", counts.IgnoredReason, counts.Advice)
	case f.noCustomer:
		add("Its samples match no customer. " +
			"Sample where customers' traffic is not in a tunnel (VXLAN, GRE, SRv6), or import the customers behind this router.")
	case e.RateOrigin == decode.RateUnknown && e.Flows > 0:
		add("Export the sampling rate, or start the collector with --sampling %s=RATE.", e.Address)
	}
	if f.shedding {
		add("The collector is overloaded and downsamples the flows to the busiest destinations; give it more CPU, or sample fewer packets.")
	}
	switch e.RateOrigin {
	case decode.RateOverridden:
		add("--sampling overrides the exported rate of 1:%d; remove it if that rate is right.", e.ExportedRate)
	case decode.RateSamplePool:
		add("The sFlow agent drops samples at 1:%d; sample fewer packets, or raise its sample limit.", e.ExportedRate)
	default:
	}
	if e.PoolIgnored {
		add("Its sFlow sample pool contradicts its sampling rate, so traffic may be underestimated; check its sampling rate and sample limit.")
	}
	if e.Incomplete {
		add("Its datagrams from Kafka are late or missing, or lack usable sequence numbers, " +
			"so a drop in its traffic does not count as harm; check the lag, the clocks and the drops of akvorado's inlet.")
	}
	if e.SamplesFlows {
		add("It samples whole flows, which makes rates unreliable; configure packet sampling instead.")
	}
	if timeout := max(e.ActiveTimeout, e.LongestFlow); timeout > slowActiveTimeout {
		add("Long flows are exported after %s; set the active timeout to 10 s, or the router's minimum (Huawei 15 s, SR OS 30 s).", timeout.Round(time.Second))
	}
	if e.Missing != 0 {
		add("Export %s to allow more specific rules.", e.Missing)
	}
	return out
}
