package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/report"
)

func (a *app) reportCommand() *cobra.Command {
	var since, customer, format, file string
	c := a.readCommand("report [ID...]", "write what happened, why and who decided, as a document",
		`The report opens with a summary. For each mitigation it has the peak and the effect, the timeline, the rules and the hashes of the audit
records. With --customer it is the version for that customer: it names nobody else. With --since it also has the attacks of the last
7 days that got no rule. CSV has one row for each.

  tidegate report M17 -f m17.html
  tidegate report --since 24h -f all.csv
  tidegate report --since 2026-12-01 --customer uni-a -f uni-a.html`,
		cobra.ArbitraryArgs, func(ctx context.Context, c *client.Client, _ *output.Printer, ids []string) error {
			if len(ids) == 0 && since == "" {
				return &client.UsageError{Text: "name mitigations, such as M17, or a time with --since, such as 24h"}
			}
			from, err := a.since(since)
			if err != nil && since != "" {
				return err
			}
			form, err := reportFormat(format, file)
			if err != nil {
				return err
			}
			api := report.API{Mitigations: c.Mitigations, Inventory: c.InventoryServiceClient, Cluster: c.Cluster, Audit: c.Audit, Traffic: c.Traffic, Links: c.Links}
			r, err := report.Collect(ctx, api, report.Question{IDs: ids, Since: from, Customer: customer}, a.now())
			if e, ok := errors.AsType[*report.NotOfError](err); ok {
				return &client.UsageError{Text: e.Error()}
			}
			if err != nil {
				return err
			}
			if file == "" {
				return r.Write(a.stdout, form)
			}
			var b bytes.Buffer
			if err := r.Write(&b, form); err != nil {
				return err
			}
			if err := os.WriteFile(file, b.Bytes(), 0o600); err != nil {
				return fmt.Errorf("cannot write report: %w", err)
			}
			return nil
		})
	f := c.Flags()
	f.StringVar(&since, "since", "", "all mitigations of this time, e.g. 24h, or since then, e.g. 2026-12-21T04:03:42Z")
	f.StringVar(&customer, "customer", "", "the version for this customer, with its mitigations only")
	f.StringVar(&format, "format", "", "html, markdown, csv or json (default: as the file's name ends, else markdown)")
	f.StringVarP(&file, "file", "f", "", "write to this file (default: standard output)")
	selects(c, "customer", "since")
	return c
}

func reportFormat(format, file string) (report.Format, error) {
	if format == "" {
		switch ext := strings.ToLower(filepath.Ext(file)); ext {
		case ".html", ".htm":
			return report.HTML, nil
		case ".json":
			return report.JSON, nil
		case ".csv":
			return report.CSV, nil
		case ".pdf", ".xlsx", ".xls", ".ods", ".doc", ".docx", ".odt", ".tsv", ".xml", ".yaml", ".yml":
			return "", &client.UsageError{Text: fmt.Sprintf("a report cannot be written as %s; name a file that ends in .html, .md, .csv or .json", ext)}
		default:
			return report.Markdown, nil
		}
	}
	switch f := report.Format(format); f {
	case report.HTML, report.Markdown, report.CSV, report.JSON:
		return f, nil
	default:
		return "", &client.UsageError{Text: fmt.Sprintf("--format %q is not one of html, markdown, csv, json", format)}
	}
}
