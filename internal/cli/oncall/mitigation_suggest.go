package oncall

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const suggestLong = `Compares the traffic to an address or prefix with its traffic before the attack, and
derives rules that stop the attack without matching legitimate traffic. It shows the
traffic that each rule would match, and the commands to start them. Nothing is changed.
For link and backbone addresses, it prints one access list to apply manually.

  tidegate mitigation suggest 203.0.113.9
  tidegate mitigation suggest 203.0.113.9 --pcap now.pcap --baseline usual.pcap`

func mitigationSuggestCommand(a *cli.App) *cobra.Command {
	var pcap, baseline, format, began string
	var allLinks bool
	cmd := a.NewClientCommand("suggest TARGET...", "derive rules against an attack from flows or a capture", suggestLong, cli.OneOrMoreArgs("TARGET"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			since, err := a.ParseSinceAsDuration(began)
			switch {
			case err != nil:
				return err
			case baseline != "" && pcap == "":
				return &client.UsageError{Text: "--baseline needs --pcap, the capture of the attack"}
			case since != 0 && pcap != "":
				return &client.UsageError{Text: "--since applies to the flow store: with --pcap, use --baseline"}
			}
			if err := validateAccessListFormat(format); err != nil {
				return err
			}
			r, err := c.Mitigations.Suggest(ctx, &pb.SuggestRequest{
				Targets: strings.Split(strings.Join(args, ","), ","), Since: durationpb.New(since), InventoryOnly: pcap != "",
				AllAttackedLinks: allLinks,
			})
			if err == nil && pcap != "" {
				err = suggestFromCapture(r, pcap, baseline)
			}
			if err != nil {
				return err
			}
			if r.GetUnknown() != "" {
				return fmt.Errorf("cannot suggest rules: %s", r.GetUnknown())
			}
			keepAccessListsInFormat(r, format)
			return p.SuggestedRules(r)
		})
	cmd.Flags().StringVar(&pcap, "pcap", "", "use this capture (pcap or pcapng) instead of the flow store; it stays on this machine")
	cmd.Flags().StringVar(&baseline, "baseline", "", "with --pcap: a capture of the target's normal traffic")
	cmd.Flags().StringVar(&format, "format", "", accessListFormatUsage)
	cmd.Flags().BoolVar(&allLinks, "all-links", false, "for an attacked link: include all other attacked links in the access list")
	cmd.Flags().StringVar(&began, "since", "", "when the attack began, e.g. 5m or 22:00 (default: found from reports and flows)")
	return cmd
}

const accessListFormatUsage = "format of the access list for an attacked link: junos, iosxr, eos, sros or nftables (default: from the routers' profiles)"

func validateAccessListFormat(format string) error {
	if format != "" && !slices.Contains(acl.Formats(), acl.Format(format)) {
		return &client.UsageError{Text: fmt.Sprintf("--format %q: use one of %s", format, acl.Formats())}
	}
	return nil
}

// keepAccessListsInFormat removes from the response all access lists that are not in the given
// format. It does nothing if the format is empty.
func keepAccessListsInFormat(r *pb.SuggestResponse, format string) {
	if format != "" {
		r.AccessLists = slices.DeleteFunc(r.GetAccessLists(), func(l *pb.AccessList) bool { return l.GetFormat() != format })
	}
}

// suggestFromCapture derives rules from the capture file pcap and an optional baseline capture, and
// stores them in r. The response r must come from an inventory-only Suggest request.
func suggestFromCapture(r *pb.SuggestResponse, pcap, baseline string) (err error) {
	v := &impact.Request{Victim: impact.Victim{Capacity: r.GetCapacityBitsPerSecond()}}
	for _, name := range r.GetProfiles() {
		if p, known := profiledoc.Lookup(name, r.GetProfileDocuments()...); known {
			v.Routers = append(v.Routers, signature.Router{Profile: p})
		}
	}
	if v.Targets, err = cli.ParseResponsePrefixes(r.GetTargets()); err != nil {
		return err
	}
	if v.Exempt, err = cli.ParseResponsePrefixes(r.GetExempt()); err != nil {
		return err
	}
	for _, t := range r.GetUnsupportedComponents() {
		v.Without = append(v.Without, flowspec.ComponentType(t))
	}
	result, err := impact.SuggestFromCapture(v, pcap, baseline)
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	r.Suggestion = result.Proto(v.Targets)
	return nil
}
