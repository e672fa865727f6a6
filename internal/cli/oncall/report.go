package oncall

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/report"
)

const reportLong = `A report on a period starts with full transit circuits and an overview: incidents by
customer and vector, peaks, time to mitigate, false alarms and a chart. The list of
incidents and the details of recent mitigations follow. Instead of a period, name one
incident or some mitigations. With --customer, the report is for that customer and
names no other customer or person. Times without a zone are local.

CSV output has a row for each recent mitigation, and for each attack without a rule.
With --overview, it has a row for each incident, as far back as the history goes.

  tidegate report --since 2026-11-01 --until 2026-11-30 --overview -f november.html
  tidegate report --since 365d --overview -f year.csv
  tidegate report --since 30d --customer uni-a -f uni-a.html
  tidegate report I20261231-031500-4f2a9c07 -f incident.html
  tidegate report M17 -f m17.html`

// ReportCommand returns the command "tidegate report".
func ReportCommand(a *cli.App) *cobra.Command {
	var since, until, format, file string
	var q report.Query
	c := a.NewLongRunningCommand("report [ID...]", "generate a report on attacks, mitigations and decisions", reportLong,
		cobra.ArbitraryArgs, func(ctx context.Context, c *client.Client, _ *output.Printer, ids []string) error {
			q.IDs = ids
			if err := setReportPeriod(a, &q, since, until); err != nil {
				return err
			}
			form, err := reportFormat(format, file)
			if err != nil {
				return err
			}
			r, err := report.Collect(ctx, report.API(c.Clients), q, a.Now())
			if e, ok := errors.AsType[*report.WrongCustomerError](err); ok {
				return &client.UsageError{Text: e.Error()}
			}
			if err != nil {
				return err
			}
			for _, missing := range r.MissingData() {
				a.PrintNotice("warning: the report is incomplete: " + missing)
			}
			return writeReport(a, file, form, r.Write)
		})
	f := c.Flags()
	f.StringVar(&since, "since", "", "the start of the period: how long ago, e.g. 24h, or a time, e.g. 22:00, yesterday or 2026-12")
	f.StringVar(&until, "until", "", "end of the period; a day or month is included (default: now)")
	f.BoolVar(&q.OverviewOnly, "overview", false, "include only the overview of the period; in CSV, list its incidents")
	f.StringVar(&q.Customer, "customer", "", "generate the report for this customer, with only its mitigations")
	f.StringVar(&format, "format", "", "output format: html, markdown, csv or json (default: from the file extension, otherwise markdown)")
	f.StringVarP(&file, "file", "f", "", "write to this file (default: standard output)")
	cli.MarkSelectorFlags(c, "customer", "since", "until")
	return c
}

// setReportPeriod parses the values of --since and --until into q. It requires either mitigation
// IDs or --since.
func setReportPeriod(a *cli.App, q *report.Query, since, until string) (err error) {
	switch {
	case len(q.IDs) == 0 && since == "":
		return &client.UsageError{Text: "specify mitigation IDs, such as M17, or a period, such as --since 24h"}
	case len(q.IDs) > 0 && (until != "" || q.OverviewOnly):
		return &client.UsageError{Text: "--until and --overview apply to a period; omit the mitigation IDs and use --since"}
	case since == "":
		return nil
	}
	q.Since, err = a.ParseSince(since)
	if err != nil || until == "" {
		return err
	}
	if !cli.MeansNoLimit(until) {
		q.Until, err = a.ParseTimeFlag("--until", until, a.TimeParser().ParseTimeOrDuration)
	}
	if err != nil {
		return err
	}
	if !cmp.Or(q.Until, a.Now()).After(q.Since) {
		return &client.UsageError{Text: fmt.Sprintf("--until %q is not after --since; use a later time, such as 2026-12-01", until)}
	}
	return nil
}

// writeReport renders a report with the function write. It sends the result to the named file, or
// to standard output if the name is empty. A new file is readable only by its owner.
func writeReport(a *cli.App, file string, form report.Format, write func(io.Writer, report.Format) error) error {
	if file == "" {
		return write(a.Stdout, form)
	}
	var b bytes.Buffer
	if err := write(&b, form); err != nil {
		return err
	}
	if err := os.WriteFile(file, b.Bytes(), 0o600); err != nil {
		return fmt.Errorf("cannot write report: %w", err)
	}
	return nil
}

// reportFormat returns the format named by --format or, if that is empty, the format that the
// file's extension implies. The default is Markdown.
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
