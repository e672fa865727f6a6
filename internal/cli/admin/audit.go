package admin

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// AuditCommand returns the command "tidegate audit".
func AuditCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("audit", "list, verify and export the audit log",
		`Every change to the replicated state has an audit record, which contains the hash of the previous
record. Each node keeps the last 10,000 records in its state, and all records in the files
audit/audit-*.jsonl in its data directory.`,
		auditListCommand(a), auditVerifyCommand(a), auditExportCommand(a))
}

func auditListCommand(a *cli.App) *cobra.Command {
	var req pb.AuditServiceListRequest
	var since string
	var leases bool
	c := cli.NewReadCommand(a, "list", "list audit records, newest first", "", cli.ExactArgs(),
		(*output.Printer).Audit,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.AuditServiceListResponse, error) {
			if since != "" {
				from, err := a.ParseSince(since)
				if err != nil {
					return nil, err
				}
				if !from.IsZero() {
					req.Since = timestamppb.New(from)
				}
			}
			req.NewestFirst, req.WithoutLeases = true, !leases
			return c.Audit.List(ctx, &req)
		})
	f := c.Flags()
	f.StringVar(&req.By, "by", "", "show only changes by this person, role or token, e.g. alice or operator/alice")
	f.StringVar(&req.Change, "change", "", "show only changes of this type, e.g. PutDocument")
	f.StringVar(&req.Object, "object", "", "show only changes to this object, customer or address, e.g. M12 or uni-a")
	f.StringVar(&since, "since", "", "show only changes in this period, e.g. 24h, or since this time, e.g. 2026-12-21T04:03:42Z")
	f.Uint32Var(&req.Limit, "limit", 50, "show at most this many records")
	f.BoolVar(&leases, "leases", false, "include the lease renewals that the leader records every 30 s")
	return c
}

// forEachAuditRecord calls f with each audit record in the replicated state, oldest first. It stops
// at the first error.
func forEachAuditRecord(ctx context.Context, c *client.Client, f func(*pb.AuditRecord) error) error {
	req := &pb.AuditServiceListRequest{Limit: cli.ListPageSize}
	for {
		r, err := c.Audit.List(ctx, req)
		if err != nil {
			return err
		}
		for _, rec := range r.GetRecords() {
			if err := f(rec); err != nil {
				return err
			}
			req.After = rec.GetSeq()
		}
		if !r.GetMore() {
			return nil
		}
	}
}

func auditExportCommand(a *cli.App) *cobra.Command {
	var file string
	c := a.NewLongRunningCommand("export", "export the cluster's audit records as JSON lines",
		`The export has the same format as the nodes' audit files, so "tidegate audit verify" can check it.
It contains at least the last 10,000 records; older records are in the nodes' files.`, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, _ *output.Printer, _ []string) (err error) {
			out := io.Writer(a.Stdout)
			if file != "" {
				f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
				if err != nil {
					return fmt.Errorf("cannot export to %q: %w", file, err)
				}
				defer f.Close() //nolint:errcheck // write errors are checked when the buffer is flushed
				out = f
			}
			buf := bufio.NewWriter(out)
			var enc *audit.Encoder
			err = forEachAuditRecord(ctx, c, func(rec *pb.AuditRecord) error {
				r, err := api.AuditRecordFrom(rec)
				if err != nil {
					return err
				}
				if enc == nil {
					b := audit.Begin{Node: "export", At: a.Now(), Seq: r.Seq - 1, Hash: r.Prev}
					if enc, err = audit.NewEncoder(buf, b); err != nil {
						return err
					}
				}
				return enc.Record(r)
			})
			if err == nil && enc == nil {
				err = &client.NotFoundError{Text: "the cluster has no audit records to export"}
			}
			if err != nil {
				return err
			}
			return buf.Flush()
		})
	c.Flags().StringVarP(&file, "file", "f", "", "write to this new file (default: standard output)")
	return c
}

func auditVerifyCommand(a *cli.App) *cobra.Command {
	var offline, gaps bool
	c := &cobra.Command{
		Use: "verify [FILE|DIRECTORY]...", Short: "check that no audit record was changed, removed, added or moved",
		Long: `Without an argument, a node verifies the audit records in its state, and reports whether any of its
audit files was modified or deleted.

With files or a node's audit directory, each line is verified against the previous line. The newest
record is then compared with the cluster, which detects rewritten or truncated files. --offline
skips this comparison. Files may be compressed with gzip. Line endings and byte-order marks are
ignored.

The exit code is 3 if a record was modified or is missing.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			a.CommandStarted = true
			p, err := a.NewPrinter()
			if err != nil {
				return err
			}
			req := &pb.VerifyRequest{}
			if len(args) > 0 {
				done := a.StartProgress("reading the audit files")
				report, err := verifyAuditFiles(args)
				done()
				if err != nil {
					return err
				}
				ok, err := p.AuditFiles(report, gaps)
				if err := verificationError(ok, err); err != nil || offline {
					return err
				}
				if report.Last != nil {
					req.Seq, req.Hash = report.Last.Seq, audit.Digest(report.Last.Hash).String()
				}
			}
			return a.WithClientAndTimeout(cmd.Context(), func(ctx context.Context, c *client.Client) error {
				r, err := c.Audit.Verify(ctx, req)
				if err != nil {
					return err
				}
				ok, err := p.AuditVerified(r, req.GetSeq())
				return verificationError(ok, err)
			})
		},
	}
	c.Flags().BoolVar(&offline, "offline", false, "do not compare with the cluster")
	c.Flags().BoolVar(&gaps, "allow-gaps", false, "accept missing records if the file marks them as a gap")
	return c
}

// verificationError returns the command's error after the findings of an audit verification have
// been printed. It returns err if that is not nil. Otherwise it returns a refusal if the
// verification failed, as indicated by the argument ok.
func verificationError(ok bool, err error) error {
	if err != nil || ok {
		return err
	}
	return cli.MarkErrorAsPrinted(&client.RefusedError{Verdict: &pb.Verdict{Text: "the audit records failed verification"}})
}

// verifyAuditFiles verifies the hash chain of the audit files in args, in the given order. A
// directory is expanded to all of its audit files, and gzip files are decompressed.
func verifyAuditFiles(args []string) (*audit.Report, error) {
	var names []string
	for _, arg := range args {
		info, err := os.Stat(arg)
		if err != nil {
			return nil, &client.UsageError{Text: fmt.Sprintf("cannot read %q: %s", arg, err)}
		}
		if !info.IsDir() {
			names = append(names, arg)
			continue
		}
		list, err := audit.Files(arg)
		if err != nil {
			return nil, err
		}
		if len(list) == 0 {
			return nil, &client.UsageError{Text: fmt.Sprintf("there is no audit file in %q", arg)}
		}
		names = append(names, list...)
	}
	var files []audit.File
	for _, n := range names {
		f, err := os.Open(n)
		if err != nil {
			return nil, &client.UsageError{Text: fmt.Sprintf("cannot read %q: %s", n, err)}
		}
		defer f.Close() //nolint:errcheck // it was only read
		in := bufio.NewReader(f)
		data := io.Reader(in)
		if head, _ := in.Peek(2); bytes.Equal(head, []byte{0x1f, 0x8b}) {
			if data, err = gzip.NewReader(in); err != nil {
				return nil, &client.UsageError{Text: fmt.Sprintf("cannot unpack %q: %s", n, err)}
			}
		}
		files = append(files, audit.File{Name: n, Data: strict.NewTextReader(data)})
	}
	return audit.Verify(nil, files...)
}
