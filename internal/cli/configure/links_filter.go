package configure

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const linksFilterLong = `Prints an access list for link blocks, to apply inbound on the edge interfaces to transit providers and peers.
Its header explains how to apply it, read its counters and remove it.

By default, the filter only counts packets. --denying requires 14 days of counting, counters that show
no use (--hits 0), and no customer known to send from a link address. If flow data covers all links in
the block, it must also show no such traffic for 14 days; otherwise only the counters are considered.

--all prints one filter for all blocks. It discards traffic to the blocks that are recorded as denying
or named with --denying, and only counts traffic to the others.

--provider prints a standing filter for a transit provider, to apply before any attack. It discards traffic to
the infrastructure blocks and to the link blocks that are recorded as denying, or only to the named ones.

  tidegate links filter --all --format iosxr > links.txt
  tidegate links filter lb-7 --record counting --reason "change 1012"
  tidegate links filter lb-7 --all --format iosxr --denying --hits 0 > links.txt
  tidegate links filter lb-7 --record denying --reason "change 1044"
  tidegate links filter --provider --format junos > standing.txt

Responses to signals about an attacked link mention the recorded filter.`

// printedFilter is the output of `tidegate links filter` with -o json or -o yaml.
type printedFilter struct {
	Block   string   `json:"block"`
	Format  string   `json:"format"`
	Filter  string   `json:"filter"`
	Text    string   `json:"text"`
	Checked []string `json:"checked"`
}

// filterFlags holds the flags of `tidegate links filter`.
type filterFlags struct {
	format     string
	all        bool
	provider   bool
	denying    bool
	hits       uint64
	hitsGiven  bool
	neighbours []string
	outside    []string
	record     string
	write      cli.WriteFlags
}

func linksFilterCommand(a *cli.App) *cobra.Command {
	var f filterFlags
	c := a.NewLongRunningCommand("filter BLOCK... --format FORMAT",
		"print an access list that counts or discards traffic to link addresses", linksFilterLong, cobra.ArbitraryArgs,
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if f.record != "" {
				return f.recordFilter(ctx, a, c, p, args[0])
			}
			config, err := f.buildConfig()
			if err != nil {
				return err
			}
			summary, err := c.Links.GetLinkSummary(ctx, &pb.GetLinkSummaryRequest{})
			if err != nil {
				return err
			}
			if f.provider {
				err = addProviderFilterBlocks(ctx, a, c, &config, summary, args)
			} else {
				err = f.addBlocks(&config, summary, args, a.Now())
			}
			if err != nil {
				return err
			}
			kind, names := "counting", []string{}
			for _, b := range config.Blocks {
				names = append(names, b.Name)
				if b.Denying {
					kind = "denying"
				}
			}
			text := acl.Print(acl.Format(f.format), config)
			done, err := p.PrintValueIfStructured(printedFilter{Block: strings.Join(names, ","), Format: f.format, Filter: kind, Text: text, Checked: append([]string{}, config.Checked...)})
			if !done {
				_, err = a.Stdout.Write([]byte(text))
			}
			return err
		})
	c.Args = func(c *cobra.Command, args []string) error {
		needsBlock := !f.provider && (!f.all || f.denying)
		if f.record != "" || len(args) == 0 && needsBlock {
			return cli.ExactArgs("BLOCK")(c, args)
		}
		return nil
	}
	c.PreRun = func(*cobra.Command, []string) { f.hitsGiven = c.Flags().Changed("hits") }
	flags := c.Flags()
	flags.StringVar(&f.format, "format", "", cli.FilterFormatNames())
	flags.BoolVar(&f.all, "all", false, "print one filter for all link blocks")
	flags.BoolVar(&f.provider, "provider", false, "print a standing filter for a transit provider")
	flags.BoolVar(&f.denying, "denying", false, "print a filter that discards all traffic to the links except essential protocols")
	flags.Uint64Var(&f.hits, "hits", 0,
		"with --denying: number of unexplained packets that the filter counted in the last 14 days, excluding scans and backscatter")
	flags.StringSliceVar(&f.neighbours, "neighbour", nil, "addresses of transit providers and peers that speak BGP with an address in the block")
	flags.StringSliceVar(&f.outside, "outside", nil, "interfaces to transit providers and peers (nftables)")
	flags.StringVar(&f.record, "record", "",
		"instead of printing a filter, record which one is applied at the edge: counting, denying or none")
	f.write.AddFlags(c)
	flags.Lookup("reason").Usage = "with --record: reason for the change, recorded in the audit log"
	return c
}

// recordFilter implements --record. It stores in the cluster which kind of filter the edge routers
// have for block.
func (f *filterFlags) recordFilter(ctx context.Context, a *cli.App, c *client.Client, p *output.Printer, block string) error {
	hasFilterFlags := f.all || f.provider || f.denying || f.hitsGiven
	hasEdgeFlags := len(f.neighbours)+len(f.outside) > 0
	if f.format != "" || hasFilterFlags || hasEdgeFlags {
		return &client.UsageError{Text: "--record only records which filter is applied; " +
			"omit --format, --all, --provider, --denying, --hits, --neighbour and --outside"}
	}
	reason, err := f.write.RequireReason()
	if err != nil {
		return err
	}
	r, err := c.Links.FilterLinks(ctx, &pb.FilterLinksRequest{RequestId: f.write.EnsureRequestID(a), Reason: reason, Block: block, Filter: f.record})
	if err != nil {
		return err
	}
	return p.WriteResult(r)
}

// buildConfig validates the flags that can be checked without the cluster, and returns a filter
// configuration that has no blocks yet.
func (f *filterFlags) buildConfig() (acl.Config, error) {
	f.format = strings.ToLower(f.format)
	config := acl.Config{All: f.all, Provider: f.provider, Outside: f.outside}
	usage := func(format string, args ...any) (acl.Config, error) {
		return acl.Config{}, &client.UsageError{Text: fmt.Sprintf(format, args...)}
	}
	switch linux := f.format == string(acl.NFTables); {
	case f.format == "":
		return usage("--format is missing; write %s", cli.FilterFormatNames())
	case !slices.Contains(acl.Formats(), acl.Format(f.format)):
		return usage("--format: %q is not a supported format; use %s", f.format, cli.FilterFormatNames())
	case f.provider && (f.all || f.denying || len(f.outside) > 0):
		return usage("--provider selects its blocks and interfaces itself; omit --all, --denying and --outside")
	case f.hitsGiven && !f.denying:
		return usage("--hits applies only to a denying filter; add --denying or omit --hits")
	case linux && !f.provider && len(f.outside) == 0:
		return usage("--outside is missing: the interfaces to transit providers and peers, e.g. --outside eth0,eth1")
	case !linux && len(f.outside) > 0:
		return usage("--outside: %s filters are applied manually, as described in their header; omit --outside", f.format)
	}
	for _, name := range f.outside {
		if err := cli.ValidateInterfaceName("outside", name); err != nil {
			return acl.Config{}, err
		}
	}
	for _, text := range f.neighbours {
		n, err := netip.ParseAddr(text)
		if err != nil || n.Zone() != "" || !n.IsGlobalUnicast() {
			return usage("--neighbour: %q is not a valid router address, e.g. 192.0.2.21", text)
		}
		config.Neighbours = append(config.Neighbours, n)
	}
	return config, nil
}

// addBlocks adds the named link blocks to the filter configuration. With --all, it also adds the
// other blocks, for which the filter discards traffic only if they are recorded as "denying". It
// fails if discarding could cut off a customer.
func (f *filterFlags) addBlocks(config *acl.Config, summary *pb.GetLinkSummaryResponse, named []string, now time.Time) error {
	// inUse collects the blocks outside the filter whose link addresses customers still use.
	var inUse []acl.Block
	for _, b := range summary.GetBlocks() {
		config.Known = append(config.Known, b.GetName())
		block := acl.Block{Name: b.GetName(), Denying: f.all && b.GetFilter() == "denying"}
		for _, text := range b.GetPrefixes() {
			prefix, err := netip.ParsePrefix(text)
			if err != nil {
				return fmt.Errorf("cannot read the prefixes of block %s: %w", block.Name, err)
			}
			block.Prefixes = append(block.Prefixes, prefix)
		}
		switch isNamed := slices.Contains(named, block.Name); {
		case !isNamed && !f.all:
			if b.GetHeldBack() > 0 {
				inUse = append(inUse, block)
			}
			continue
		case isNamed && f.denying:
			checked, err := f.checkReadyToDeny(b, summary.GetJudged(), now)
			if err != nil {
				return err
			}
			block.Denying = true
			config.Checked = append(config.Checked, checked...)
		case block.Denying && b.GetHeldBack() > 0:
			return blockNotReadyError(block.Name, "it is recorded as denying, but "+strings.Join(b.GetHeldBackBy(), ", ")+
				" would be cut off; record it with --record counting, then print the filter again")
		}
		config.Blocks = append(config.Blocks, block)
	}
	return validateFilterBlocks(config, named, inUse)
}

// validateFilterBlocks rejects unknown block names. It also rejects a filter that discards traffic
// to a block which contains one of the blocks in the argument inUse.
func validateFilterBlocks(config *acl.Config, named []string, inUse []acl.Block) error {
	if len(config.Known) == 0 {
		return &client.NotFoundError{Text: "there is no protected block of links; apply a ProtectedBlock with purpose: link-block"}
	}
	for _, name := range named {
		if !slices.Contains(config.Known, name) {
			return &client.NotFoundError{Text: fmt.Sprintf("there is no protected block of links named %q; available blocks: %s",
				name, strings.Join(config.Known, ", "))}
		}
	}
	for _, b := range config.Blocks {
		contains := func(p netip.Prefix) bool {
			return slices.ContainsFunc(b.Prefixes, func(outer netip.Prefix) bool { return outer.Bits() <= p.Bits() && outer.Overlaps(p) })
		}
		for _, other := range inUse {
			if b.Denying && slices.ContainsFunc(other.Prefixes, contains) {
				return blockNotReadyError(b.Name, "it contains block "+other.Name+", which is still in use; add --all to exempt that block")
			}
		}
	}
	return nil
}

// blockNotReadyError returns the refusal for a link block that is not yet ready for a denying
// filter, which discards traffic instead of only counting it.
func blockNotReadyError(block, reason string) error {
	return &client.RefusedError{Verdict: &pb.Verdict{Code: "too_early", Text: "no denying filter for block " + block + " yet: " + reason}}
}

// maxFlowDataAgeDays is the age in days up to which flow data counts as evidence that a block is
// ready for a denying filter. Older data does not show whether a link is in use today.
const maxFlowDataAgeDays = 3

// checkReadyToDeny checks whether link block b may get a denying filter, which discards traffic to
// it. If so, it returns one sentence for each check that passed. Otherwise it returns a refusal
// that explains when the filter can be printed. The argument lastFlowDay is the last day for which
// flow data was evaluated.
func (f *filterFlags) checkReadyToDeny(b *pb.LinkBlock, lastFlowDay string, now time.Time) (checked []string, err error) {
	refuse := func(format string, args ...any) ([]string, error) {
		return nil, blockNotReadyError(b.GetName(), fmt.Sprintf(format, args...))
	}
	if n := b.GetHeldBack(); n > 0 {
		customers := strings.Join(b.GetHeldBackBy(), ", ")
		if more := int(n) - len(b.GetHeldBackBy()); more > 0 {
			customers += fmt.Sprintf(" and %d more", more)
		}
		return refuse("these customers still send from link addresses, and would be cut off: %s (tidegate links list --block %s --use sending,agreed); "+
			"the denying filter can be printed %d days after the last of them has stopped", customers, b.GetName(), output.CountingDays)
	}
	switch b.GetFilter() {
	case "counting":
	case "denying":
		// The counters of a denying filter give the same evidence as those of a counting filter.
	default:
		return refuse("a counting filter must come first. Print it without --denying, apply it, and record it with --record counting; "+
			"the denying filter can be printed %d days later", output.CountingDays)
	}
	today := now.UTC().Format(time.DateOnly)
	if from := output.EarliestDenyFilterDate(b.GetFilterSince()); b.GetFilter() == "counting" && today < from {
		return refuse("the counting filter has been in place only since %s; the denying filter can be printed from %s on",
			b.GetFilterSince(), from)
	}
	checked = []string{"a " + b.GetFilter() + " filter is recorded for this block since " + b.GetFilterSince() + "."}
	if !f.hitsGiven {
		return refuse("read the counters of the %s filter on all edge routers; "+
			"if they show no unexplained packets in the last %d days other than scans, add --hits 0",
			b.GetFilter(), output.CountingDays)
	}
	if f.hits > 0 {
		return refuse("%d packets are unexplained. Find out which links they go to, and who uses them (tidegate links list --block %s); "+
			"the denying filter can be printed %d days after the last such packet", f.hits, b.GetName(), output.CountingDays)
	}
	checked = append(checked, fmt.Sprintf("its counters show no unexplained packets in the last %d days other than scans, "+
		"as stated with --hits 0.", output.CountingDays))
	clean := b.GetCleanSince()
	if clean != "" && today < output.EarliestDenyFilterDate(clean) {
		return refuse("its link addresses have been unused only since %s; the denying filter can be printed from %s on",
			clean, output.EarliestDenyFilterDate(clean))
	}
	if clean != "" && lastFlowDay >= now.UTC().AddDate(0, 0, -maxFlowDataAgeDays).Format(time.DateOnly) {
		checked = append(checked, fmt.Sprintf("no link in the block was seen sending from its own address since %s, "+
			"according to flow data up to %s.", clean, lastFlowDay))
	}
	return checked, nil
}
