package oncall

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func addPcapFlag(c *cobra.Command, file *string) {
	c.Flags().StringVar(file, "pcap", "", "compare the rules with this capture (pcap or pcapng) instead of recent flows; the file stays on this machine")
}

// impactOnCapture estimates which traffic in the capture file pcap the rules of m would affect. It
// returns nil if m has no rules. The capture is evaluated locally and is not sent to the cluster.
func impactOnCapture(ctx context.Context, c *client.Client, pcap string, m *pb.Mitigation) (*pb.Impact, error) {
	if _, err := os.Stat(pcap); err != nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("--pcap: %v", err)}
	}
	if len(m.GetRules()) == 0 {
		return nil, nil
	}
	var err error
	q := &impact.Query{Routers: max(int(m.GetRouterCount()), len(m.GetRouters()))}
	if q.Rules, err = parseMitigationRules(m); err != nil {
		return nil, err
	}
	if q.Targets, err = cli.ParseResponsePrefixes(m.GetTargets()); err != nil {
		return nil, err
	}
	document, err := c.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: m.GetCustomer()}})
	if err != nil {
		return nil, err
	}
	owner := document.GetDocument().GetCustomer()
	if q.Space, err = cli.ParseResponsePrefixes(owner.GetOfficial()); err != nil {
		return nil, err
	}
	if capacity, err := spelling.Measured(owner.GetCapacity(), spelling.Bits); err == nil {
		// If the customer has no stated capacity, parsing fails and q.Capacity stays unset.
		q.Capacity = capacity
	}
	if q.Reported, err = firstReportTime(ctx, c, m.GetCustomer(), q.Targets); err != nil {
		return nil, err
	}
	out, err := impact.PreviewCapture(q, pcap)
	if err != nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("--pcap: %v", err)}
	}
	out.CustomerName = owner.GetName()
	return out, nil
}

// parseMitigationRules parses the rules of m. Rules for a blackhole (RTBH or upstream) get a match
// but no action.
func parseMitigationRules(m *pb.Mitigation) ([]flowspec.Rule, error) {
	out := make([]flowspec.Rule, len(m.GetRules()))
	for i, text := range m.GetRules() {
		var err error
		if match, action, _ := strings.Cut(text, " => "); action == "rtbh" || strings.HasPrefix(action, "upstream ") {
			out[i].Match, err = flowspec.ParseMatch(match)
		} else {
			out[i], err = flowspec.ParseRule(text)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot read rule %q in the server's response: %w", text, err)
		}
	}
	return out, nil
}

// firstReportTime returns the earliest time at which one of the customer's listed attacks on the
// given targets was reported. It returns the zero time if there is no such attack.
func firstReportTime(ctx context.Context, c *client.Client, customer string, targets []netip.Prefix) (first time.Time, err error) {
	r, err := c.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Customer: customer})
	if err != nil {
		return first, err
	}
	for _, a := range r.GetAttacks() {
		attacked, err := cli.ParseResponsePrefixes(a.GetTargets())
		if err != nil {
			return first, err
		}
		at := a.GetFirstReported().AsTime()
		hitsTargets := slices.ContainsFunc(attacked, func(p netip.Prefix) bool { return slices.ContainsFunc(targets, p.Overlaps) })
		if hitsTargets && (first.IsZero() || at.Before(first)) {
			first = at
		}
	}
	return first, nil
}
