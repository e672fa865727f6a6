package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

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
// refusal if a prefix that is listed for diversion has no valid ROA.
func (a *app) printRPKIFindings(file string, docs, known []*pb.Document) error {
	if file == "" {
		return nil
	}
	f, err := os.Open(file)
	if err != nil {
		return &client.UsageError{Text: fmt.Sprintf("cannot read the VRPs: %v", err)}
	}
	defer f.Close() //nolint:errcheck // only read
	done := a.startProgress("reading " + file)
	routers := slices.DeleteFunc(slices.Clone(known), func(d *pb.Document) bool { return d.GetRouter() == nil })
	all := slices.Concat(routers, docs)
	findings, err := rpki.Check(f, all, rpki.OperatorASNs(all))
	done()
	if invalid, ok := errors.AsType[*rpki.DiversionError](err); ok {
		return &client.RefusedError{Verdict: &pb.Verdict{Code: string(reason.UpstreamUnfit), Text: invalid.Error()}}
	}
	if err != nil {
		return &client.UsageError{Text: fmt.Sprintf("%s: %v", file, err)}
	}
	a.printFindings(findings)
	return nil
}

// printRPKIFindingsWithCluster is like printRPKIFindings, but fetches the Router documents from the
// cluster. Reading the file does not count toward --timeout.
func (a *app) printRPKIFindingsWithCluster(ctx context.Context, file string, docs []*pb.Document) error {
	if file == "" {
		return nil
	}
	var r *pb.ListDocumentsResponse
	if err := a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) (err error) {
		r, err = c.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Router"})
		return err
	}); err != nil {
		return err
	}
	return a.printRPKIFindings(file, docs, r.GetDocuments())
}
