package impact

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SummaryLines returns a few lines of text that summarize the estimated impact i of mitigation m.
// It returns nil if i is nil.
func SummaryLines(i *pb.Impact, m *pb.Mitigation) []string {
	if i == nil {
		return nil
	}
	if i.GetUnknown() != "" {
		return append([]string{"not known: " + i.GetUnknown()}, i.GetNotes()...)
	}
	targets := m.GetTargets()
	where := strings.Join(targets[:min(len(targets), 1)], "")
	if p, err := netip.ParsePrefix(where); err == nil && p.IsSingleIP() {
		where = p.Addr().String()
	}
	if len(targets) > 1 {
		where += fmt.Sprintf(" and %d more", len(targets)-1)
	}
	first := fmt.Sprintf("affects %s toward %s", formatDroppedRate(i), where)
	if a := i.GetAttackPercent(); a != nil {
		first += fmt.Sprintf(", %s of the attack", formatPercentInterval(a))
	}
	lines := []string{first, legitimateLossText(i, cmp.Or(i.GetCustomerName(), m.GetCustomer(), "the customer"))}
	if i.GetServiceLostShare().GetValue() > 0 {
		lines = append(lines, fmt.Sprintf("worst-hit service: %s of %s", format.Percent(i.GetServiceLostShare().GetValue()), i.GetService()))
	}
	if i.GetDoubtfulBitsPerSecond() > 0 {
		lines = append(lines, fmt.Sprintf("also affects %s of new traffic that may be legitimate",
			format.Rate(i.GetDoubtfulBitsPerSecond())))
	}
	return slices.Concat(lines, deliveryLines(i), i.GetNotes())
}

// deliveryLines returns text that states how much legitimate traffic gets through the customer's
// line, and lists the services whose share differs clearly from the total.
func deliveryLines(i *pb.Impact) []string {
	const (
		differs   = 0.1 // A smaller difference from the total may be sampling error.
		mostShown = 3
	)
	all := i.GetDelivered()
	if all == nil {
		return nil
	}
	both := func(d *pb.Delivery) string {
		return fmt.Sprintf("%s with the rules, %s without",
			display.DeliveredShare(d.GetWithRules(), d.GetCongested()), display.DeliveredShare(d.GetWithoutRules(), d.GetCongestedWithoutRules()))
	}
	lines := []string{fmt.Sprintf("legitimate traffic delivered at %s: %s", format.Rate(i.GetCapacityBitsPerSecond()), both(all))}
	for _, s := range i.GetServices() {
		if math.Abs(s.GetWithRules()-all.GetWithRules()) > differs && !s.GetCongested() && len(lines) <= mostShown {
			lines = append(lines, fmt.Sprintf("of %s: %s", s.GetService(), both(s)))
		}
	}
	return lines
}

// ServiceName returns a readable name for a service, such as "udp/53 replies" or "new tcp/443
// connections".
func ServiceName(s signature.Service) string {
	name := protocolName(s.Protocol, s.Port)
	switch {
	case s.Handshake && s.Replies:
		return fmt.Sprintf("new outbound %s connections", name)
	case s.Handshake:
		return fmt.Sprintf("new %s connections", name)
	case s.Replies:
		return name + " replies"
	}
	return name
}

// protocolName returns the name of an IP protocol, followed by the port unless that is 0, such as
// "udp/53".
func protocolName(protocol uint8, port uint16) string {
	name := fmt.Sprintf("protocol %d", protocol)
	if i := slices.IndexFunc(spelling.Protocols(), func(n spelling.Name) bool { return n.Value == uint64(protocol) }); i >= 0 {
		name = spelling.Protocols()[i].Text
	}
	if port == 0 {
		return name
	}
	return fmt.Sprintf("%s/%d", name, port)
}

func legitimateLossText(i *pb.Impact, customer string) string {
	if i.GetWantedUnknown() != "" {
		return "legitimate traffic hit: not known, " + i.GetWantedUnknown()
	}
	text := fmt.Sprintf("legitimate traffic hit: %s of %s's", formatPercentInterval(i.GetWantedPercent()), customer)
	if most := i.GetMost(); len(most) > 0 && i.GetWanted().GetHigh() > 0 {
		text += ", mostly " + AffectedServiceName(most[0])
	}
	return text
}

// AffectedServiceName returns a readable name for a service that rules affect, such as "udp/53
// answers".
func AffectedServiceName(s *pb.TakenService) string {
	if s.GetAnswers() {
		return s.GetService() + " answers"
	}
	return s.GetService()
}

// formatDroppedRate formats the dropped and the arriving rate in a common unit with three
// significant digits, such as "41.2 of 42 Gbit/s".
func formatDroppedRate(i *pb.Impact) string {
	prefix, per := format.Scale(i.GetArriving())
	taken := formatThreeDigits(i.GetTaken().GetLow() / per)
	if high := formatThreeDigits(i.GetTaken().GetHigh() / per); high != taken {
		taken += " to " + high
	}
	return fmt.Sprintf("%s of %s %sbit/s", taken, formatThreeDigits(i.GetArriving()/per), prefix)
}

// formatThreeDigits formats v with three significant digits and without an exponent.
func formatThreeDigits(v float64) string {
	// Round to a thousandth of the unit first, so that small values get at most three decimals.
	const finest = 1000
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.3g", math.Round(v*finest)/finest), 64)
	return strconv.FormatFloat(v, 'f', -1, 64)
}

// formatPercentInterval formats an interval of percentages. It rounds outward, so that the text is
// not narrower than the interval.
func formatPercentInterval(i *pb.Interval) string {
	low := formatRounded(i.GetLow(), math.Floor)
	high := formatRounded(i.GetHigh(), math.Ceil)
	if low == high {
		return low + " %"
	}
	return low + " to " + high + " %"
}

// formatRounded formats v with one decimal if it is below 10, and otherwise as an integer. It
// rounds with the given function, such as math.Floor.
func formatRounded(v float64, to func(float64) float64) string {
	// Remove floating-point noise first, such as a result slightly above 100.
	v = math.Round(v*1e6) / 1e6
	if v < 10 {
		return fmt.Sprint(to(v*10) / 10)
	}
	return fmt.Sprint(to(v))
}
