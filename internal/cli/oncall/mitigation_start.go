package oncall

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const startLong = `A mitigation makes all routers, or those in --group, apply an action to matching packets sent to the
targets, until its lifetime expires. Protected addresses and nested customers are excluded from the
targets; mitigation preview shows the remaining prefixes.

  tidegate mitigation %[1]s --target 203.0.113.7 --vector syn_flood%[2]s
  tidegate mitigation %[1]s --target 203.0.113.0/24 --match "proto udp sport 53" \
      --discard --lifetime 10m%[2]s

--vector uses the match, first action, router groups and lifetime of the policy that applies to this
attack type and customer. An action flag, --group or --lifetime overrides the policy's value, and
conditions in --match override those of the vector: --vector syn_flood --match "dport 443" matches
SYN packets to port 443. tidegate signal vectors lists the vectors.

A match is written like a rule without its destination; see tidegate help match. Without --match or
--vector, all packets to the targets match. Separate several matches with "; or". --prepared uses the
targets, matches and action of the prepared rules shown by tidegate attack show.

Specify exactly one action, or a vector:

  --discard                   discard the packets
  --rate 10Mbps, --rate 5kpps rate-limit in bits, bytes (MBps) or packets per second. The limit applies
                              per router, and is shared by the mitigation's rules
  --redirect 65001:666        redirect to the VRF that imports this route target. 192.0.2.1:666 and,
                              for IPv6, [2001:db8::1]:666 are also valid route targets
  --redirect-ip 192.0.2.1     redirect to this address. With --copy, mirror the packets there and
                              forward the originals as usual
  --scrubber dc1              redirect to this scrubber, including declared services. The mitigation
                              falls back while the scrubber is down or full
  --mark 46                   set this DSCP, a number or a name such as ef, cs1, af31
  --rtbh                      announce blackhole routes: routers with carries: rtbh discard all traffic
                              to the targets. Use a few single addresses at a time, without --match
  --upstream transit-a        have the provider discard all traffic to the targets before it congests
                              the transit link. Use single addresses, as with --rtbh.
                              transit-a,transit-b selects two providers, and transit-a/ntp one class
                              of packets

With --sample, routers also sample and log matching packets. With --continue, they also evaluate later
rules. Where mitigations overlap, the most restrictive action wins, regardless of who started it. To
relax a mitigation, use mitigation change.`

// startFlags holds the flags that the mitigation commands start, preview and change share.
type startFlags struct {
	targets, groups []string
	vector, match   string
	preparedID      string     // attack ID given with --prepared
	preparedAttack  *pb.Attack // set by loadPreparedRules
	action          pb.Action
	lifetime        time.Duration
	// The fields write and breakGlass are not used by "mitigation preview".
	write      cli.WriteFlags
	breakGlass bool
	atOnce     bool
	yes        bool
}

func (f *startFlags) addFlags(c *cobra.Command) {
	f.addRuleFlags(c)
	c.Flags().StringSliceVar(&f.groups, "group", nil, "router groups that receive the rules (default: all)")
	c.Flags().StringVar(&f.preparedID, "prepared", "", "use the prepared rules of the attack with this ID; see tidegate attack show")
	cli.MarkSelectorFlags(c, "group", "prepared")
}

// addRuleFlags adds the flags that define a mitigation's targets, match, action and lifetime.
func (f *startFlags) addRuleFlags(c *cobra.Command) {
	c.Flags().StringSliceVar(&f.targets, "target", nil, "attacked prefix or address; repeatable or comma-separated"+cli.MandatorySuffix)
	c.Flags().StringVar(&f.vector, "vector", "", "attack type; uses the match and action of its policy; see tidegate signal vectors")
	c.Flags().StringVar(&f.match, "match", "", `packets to match, e.g. "proto udp sport 53|123"; see tidegate help match`)
	a := &f.action
	c.Flags().BoolVar(&a.Discard, "discard", false, "discard the packets")
	c.Flags().StringVar(&a.Rate, "rate", "", "rate limit, e.g. 10Mbps, 1MBps or 5kpps")
	c.Flags().StringVar(&a.Redirect, "redirect", "", "redirect the packets to the VRF of this route target, e.g. 65001:666")
	c.Flags().StringVar(&a.RedirectIp, "redirect-ip", "", "redirect the packets to this address")
	c.Flags().StringVar(&a.Scrubber, "scrubber", "", "redirect the packets to this scrubber, see tidegate scrubber list")
	c.Flags().BoolVar(&a.Copy, "copy", false, "with --redirect-ip: mirror the packets to that address, and forward the originals as usual")
	c.Flags().StringVar(&a.Mark, "mark", "", "set this DSCP, e.g. 46 or af31")
	c.Flags().BoolVar(&a.Rtbh, "rtbh", false, "blackhole the targets, which are single addresses (RFC 7999)")
	c.Flags().StringVar(&a.Upstream, "upstream", "",
		"providers that discard all traffic to the targets, or a scrubbing centre that cleans it; see tidegate upstream list")
	c.Flags().BoolVar(&a.Sample, "sample", false, "also sample and log the packets")
	c.Flags().BoolVar(&a.Continue, "continue", false, "also apply later FlowSpec rules to matching packets (default: evaluation stops at this rule)")
	cli.DurationVar(c.Flags(), &f.lifetime, "lifetime", 0,
		"lifetime of the mitigation, e.g. 10m (default: from the policy with --vector, otherwise from the safeguards)")
	c.Flags().BoolVar(&f.atOnce, "at-once", false, "skip the canary router: send a rule with an unusual match to all routers immediately")
	cli.MarkSelectorFlags(c, "target", "vector", "match")
}

// validate checks that the flags name a target, and either one action or a vector. The client
// checks this because the server's errors cannot refer to flags.
func (f *startFlags) validate() error {
	switch {
	case len(f.targets) == 0:
		return &client.UsageError{Text: "--target is missing; name the prefix or address under attack, e.g. --target 203.0.113.7. Network-wide rules are not supported"}
	case f.validateActionFlags() != nil:
		return f.validateActionFlags()
	case len(f.givenActionFlags()) == 0 && f.vector == "":
		return &client.UsageError{Text: "the action is missing; give exactly one of --discard, --rate, --redirect, --redirect-ip, " +
			"--scrubber, --mark, --rtbh and --upstream, e.g. --rate 10Mbps, or --vector to use the policy's action"}
	}
	return nil
}

// validateActionFlags rejects more than one action flag, and --copy without --redirect-ip.
func (f *startFlags) validateActionFlags() error {
	given := f.givenActionFlags()
	switch {
	case f.action.GetCopy() && f.action.GetRedirectIp() == "":
		return &client.UsageError{Text: "--copy needs an address to copy to; add --redirect-ip, e.g. --redirect-ip 192.0.2.1"}
	case len(given) > 1:
		return &client.UsageError{Text: strings.Join(given, " and ") + " are mutually exclusive: give exactly one action"}
	}
	return nil
}

// givenActionFlags returns the names of the action flags that are set, such as "--discard".
func (f *startFlags) givenActionFlags() (given []string) {
	for _, a := range []struct {
		flag string
		set  bool
	}{
		{"--discard", f.action.GetDiscard()},
		{"--rate", f.action.GetRate() != ""},
		{"--redirect", f.action.GetRedirect() != ""},
		{"--redirect-ip", f.action.GetRedirectIp() != ""},
		{"--scrubber", f.action.GetScrubber() != ""},
		{"--mark", f.action.GetMark() != ""},
		{"--rtbh", f.action.GetRtbh()},
		{"--upstream", f.action.GetUpstream() != ""},
	} {
		if a.set {
			given = append(given, a.flag)
		}
	}
	return given
}

// matchText returns the match in the API's syntax, which starts with "vector NAME" if --vector is
// set.
func (f *startFlags) matchText() string {
	if f.vector == "" {
		return f.match
	}
	return strings.TrimSpace("vector " + f.vector + " " + f.match)
}

func (f *startFlags) startRequest(c *cobra.Command) *pb.StartRequest {
	r := &pb.StartRequest{
		Targets: f.targets, Match: f.matchText(),
		Action: &f.action, Groups: f.groups, AtOnce: f.atOnce,
	}
	if c.Flags().Changed("lifetime") {
		r.Lifetime = durationpb.New(f.lifetime)
	}
	return r
}

func mitigationStartCommand(a *cli.App) *cobra.Command {
	var f startFlags
	var cmd *cobra.Command
	cmd = a.NewCommand("start", "start a manual mitigation", fmt.Sprintf(startLong, "start", ` --reason "ticket 4711"`), cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			if f.preparedID != "" {
				if err := a.WithClientAndTimeout(ctx, f.loadPreparedRules); err != nil {
					return err
				}
			}
			if err := f.validate(); err != nil {
				return err
			}
			reason, err := f.write.RequireReason()
			if err != nil {
				return err
			}
			p.PreparedRule(f.preparedAttack)
			req := f.startRequest(cmd)
			req.Reason = reason
			req.BreakGlass = f.breakGlass
			if err := previewAndConfirm(ctx, a, p, &f, &pb.PreviewRequest{Start: req}); err != nil {
				return err
			}
			req.RequestId = f.write.EnsureRequestID(a)
			return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
				r, err := c.Mitigations.Start(ctx, req)
				if err != nil {
					return err
				}
				return printStartResult(ctx, a, c, p, r)
			})
		})
	f.addFlags(cmd)
	f.addWriteFlags(cmd)
	return cmd
}

// addWriteFlags adds --yes, --break-glass, --reason and --request-id, which "mitigation preview"
// does not need.
func (f *startFlags) addWriteFlags(c *cobra.Command) {
	c.Flags().BoolVar(&f.yes, "yes", false,
		"skip the confirmation prompt for an ambiguous match, or for a rule that discards every new connection")
	cli.AddBreakGlassFlag(c, &f.breakGlass)
	f.write.AddFlags(c)
}

// printStartResult prints the response to a start or change request. It returns an error if the
// request was not carried out, for example because it awaits approval.
func printStartResult(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, r output.MitigationResult) error {
	if err := printAndWarnIfRulesNotSent(ctx, a, c, p, r.GetMitigation(), func() error { return p.Started(r) }); err != nil {
		return err
	}
	return cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
}

// printAndWarnIfRulesNotSent calls the function show to print a result, and warns if the rules of
// mitigation m do not reach its routers. In table format the warning appears directly below the
// outcome. In other formats it goes to standard error.
func printAndWarnIfRulesNotSent(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, m *pb.Mitigation, show func() error) error {
	p.Unreached = func() string { return rulesNotSentWarning(ctx, c, m) }
	err := show()
	if err == nil && p.Format != output.Table {
		printCaution(a, p, p.Unreached())
	}
	return err
}

// printCaution prints text unless it is empty. With JSON or YAML output it prints to standard
// error, so that the output stays parseable.
func printCaution(a *cli.App, p *output.Printer, text string) {
	switch {
	case text == "":
	case p.Format == output.Table:
		p.Caution(text)
	default:
		a.PrintNotice(text)
	}
}

// rulesNotSentWarning returns a warning about those of the given mitigations whose rules are
// committed but reach no router, and so are not enforced. It returns "" if there are none, or if
// the BGP sessions cannot be listed, as when the caller is a customer.
func rulesNotSentWarning(ctx context.Context, c *client.Client, ms ...*pb.Mitigation) string {
	if !slices.ContainsFunc(ms, func(m *pb.Mitigation) bool { return m.GetPhase() == "active" || m.GetPhase() == "ending" }) {
		return ""
	}
	peers, err := c.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
	if err != nil {
		return ""
	}
	return output.CombinedUndeliveredRulesWarning(ms, peers.GetPeers())
}

func mitigationPreviewCommand(a *cli.App) *cobra.Command {
	var f startFlags
	var pcap string
	var cmd *cobra.Command
	cmd = a.NewClientCommand("preview", "preview a manual mitigation without starting it",
		fmt.Sprintf(startLong, "preview", ""), cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if f.preparedID != "" {
				if err := f.loadPreparedRules(ctx, c); err != nil {
					return err
				}
			}
			if err := f.validate(); err != nil {
				return err
			}
			req := &pb.PreviewRequest{Start: f.startRequest(cmd)}
			estimated := f.preparedAttack.GetProposal() != nil || f.preparedAttack.GetSignatureEffect() != nil
			if !estimated || pcap != "" {
				return runPreview(ctx, c, p, req, pcap)
			}
			// The detector has already estimated the effect of its rules. A second estimate from
			// other samples would show different numbers.
			r, err := c.Mitigations.Preview(ctx, req)
			if err != nil {
				return err
			}
			p.PreparedRule(f.preparedAttack)
			if err := p.Previewed(r); err != nil {
				return err
			}
			return cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
		})
	f.addFlags(cmd)
	addPcapFlag(cmd, &pcap)
	return cmd
}

// runPreview prints the effect that a start or change request would have, including its impact on
// real traffic. The impact is computed from the capture file pcap, or from recent flows if pcap is
// empty.
func runPreview(ctx context.Context, c *client.Client, p *output.Printer, req *pb.PreviewRequest, pcap string) error {
	req.WithImpact = pcap == ""
	r, err := c.Mitigations.Preview(ctx, req)
	if err != nil {
		return err
	}
	if pcap != "" {
		if r.Impact, err = impactOnCapture(ctx, c, pcap, r.GetMitigation()); err != nil {
			return err
		}
	}
	if err := p.Previewed(r); err != nil {
		return err
	}
	return cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
}
