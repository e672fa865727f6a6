package configure

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/importer/rpki"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addVRPsFlag adds the --vrps flag, which names a file of validated ROA payloads (VRPs). The client
// reads the file itself, so no node needs it or waits for it.
func addVRPsFlag(c *cobra.Command, file *string) {
	c.Flags().StringVar(file, "vrps", "",
		"check official and diverted prefixes against the RPKI, using this JSON file from rpki-client -j or routinator vrps --format json")
}

// printRPKIFindings warns about the official prefixes in docs that the validated ROA payloads
// (VRPs) in the named file do not confirm. It does nothing if the name is "". The operator's own AS
// numbers are taken from the Router documents in both docs and the argument known. It returns a
// refusal if other networks would reject a diversion.
func printRPKIFindings(a *cli.App, file string, docs, known []*pb.Document) error {
	_, err := checkVRPs(a, file, docs, known)
	return err
}

// checkVRPs is like printRPKIFindings, but also returns the diverted prefixes that have no ROA.
func checkVRPs(a *cli.App, file string, docs, known []*pb.Document) (withoutROA map[netip.Prefix]bool, err error) {
	if file == "" {
		return nil, nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("cannot read the VRPs: %v", err)}
	}
	defer f.Close() //nolint:errcheck // only read
	done := a.StartProgress("reading " + file)
	routers := slices.DeleteFunc(slices.Clone(known), func(d *pb.Document) bool { return d.GetRouter() == nil })
	all := slices.Concat(routers, docs)
	result, err := rpki.Check(f, all, rpki.OperatorASNs(all), a.Now())
	done()
	if invalid, ok := errors.AsType[*rpki.DiversionError](err); ok {
		return nil, &client.RefusedError{Verdict: &pb.Verdict{Code: string(reason.UpstreamUnfit), Text: invalid.Error()}}
	}
	if err != nil {
		return nil, &client.UsageError{Text: fmt.Sprintf("%s: %v", file, err)}
	}
	printFindings(a, result.Warnings)
	return result.WithoutROA, nil
}

// printRPKIFindingsWithCluster is like printRPKIFindings, but fetches the known documents from the
// cluster. Reading the file does not count toward --timeout. Without a file, it returns a refusal if
// docs add a diversion route, because an RPKI-invalid one would fail silently during an attack.
func printRPKIFindingsWithCluster(ctx context.Context, a *cli.App, file string, docs []*pb.Document) error {
	_, err := checkVRPsWithCluster(ctx, a, file, docs)
	return err
}

// confirmDiversions is like printRPKIFindingsWithCluster for an apply. A new diversion of a prefix
// without a ROA needs the user's consent, which is asked for on a terminal unless allowNoROA is true.
func confirmDiversions(ctx context.Context, a *cli.App, file string, docs []*pb.Document, allowNoROA bool) error {
	unconfirmed, err := checkVRPsWithCluster(ctx, a, file, docs)
	if err != nil || len(unconfirmed) == 0 || allowNoROA {
		return err
	}
	if in, isFile := a.Stdin.(*os.File); isFile && term.IsTerminal(int(in.Fd())) && cli.PromptYesNo(ctx, a.Stdin, a.Stderr) {
		return nil
	}
	return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: fmt.Sprintf(
		"no ROA covers %s: if the scrubbing centre accepts that, confirm it with --allow-no-roa", reason.List(unconfirmed, netip.Prefix.String))}}
}

// checkVRPsWithCluster implements printRPKIFindingsWithCluster, and returns the newly diverted prefixes
// that have no ROA.
func checkVRPsWithCluster(ctx context.Context, a *cli.App, file string, docs []*pb.Document) ([]netip.Prefix, error) {
	diverts := slices.ContainsFunc(docs, func(d *pb.Document) bool { return len(d.GetUpstream().GetDiverts()) > 0 })
	if file == "" && !diverts {
		return nil, nil
	}
	var known []*pb.Document
	for _, kind := range []string{"Router", "Upstream"} {
		if err := a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
			r, err := c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: kind})
			known = append(known, r.GetDocuments()...)
			return err
		}); err != nil {
			return nil, err
		}
	}
	added := rpki.NewDiversions(docs, known)
	if file == "" && len(added) > 0 {
		return nil, &client.RefusedError{Verdict: &pb.Verdict{Code: string(reason.UpstreamUnfit), Text: fmt.Sprintf(
			"cannot list %s in diverts without a check of the ROA, because an RPKI-invalid route draws no traffic: "+
				"add --vrps FILE, with the output of rpki-client -j or routinator vrps --format json", reason.List(added, netip.Prefix.String))}}
	}
	withoutROA, err := checkVRPs(a, file, docs, known)
	return slices.DeleteFunc(added, func(p netip.Prefix) bool { return !withoutROA[p] }), err
}
