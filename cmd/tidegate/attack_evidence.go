package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/report"
)

const attackEvidenceLong = `Exports the sampled sources of an incident for a CERT or an abuse contact: their
addresses, AS numbers, ports, times in UTC, estimated rates and the sampling rate.
The argument is an incident ID, or a mitigation ID or address to select its latest incident.

  tidegate attack evidence I20261231-031500-4f2a9c07 -f sources.csv
  tidegate attack evidence 203.0.113.9 --format json`

func (a *app) attackEvidenceCommand() *cobra.Command {
	var formatName, file string
	cmd := a.newLongRunningCommand("evidence ID|TARGET", "export the sources of an incident as CSV or JSON", attackEvidenceLong, exactArgs("ID|TARGET"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			form := report.Format(cmp.Or(formatName, strings.ToLower(strings.TrimPrefix(filepath.Ext(file), "."))))
			if form == "" && p.Format != output.Table {
				form = report.JSON
			}
			form = cmp.Or(form, report.CSV)
			if form != report.CSV && form != report.JSON {
				return &client.UsageError{Text: fmt.Sprintf("evidence cannot be written as %q; use --format csv or --format json", form)}
			}
			id, err := resolveIncidentID(ctx, c, args[0])
			if err != nil {
				return err
			}
			evidence, err := report.CollectEvidence(ctx, c.Incidents, id)
			if err != nil {
				return err
			}
			for _, warning := range evidence.Warnings {
				a.printNotice(warning)
			}
			return a.writeReport(file, form, evidence.Write)
		})
	cmd.Flags().StringVar(&formatName, "format", "", "output format: csv or json (default: from the file extension, otherwise csv)")
	cmd.Flags().StringVarP(&file, "file", "f", "", "write to this file (default: standard output)")
	return cmd
}

// resolveIncidentID returns arg if it is an incident ID. Otherwise arg names a mitigation or a
// target, and the ID of its latest incident is returned.
func resolveIncidentID(ctx context.Context, c *client.Client, arg string) (string, error) {
	if strings.HasPrefix(arg, "I") {
		return arg, nil
	}
	req, err := buildAttackRequest(ctx, c, []string{arg}, time.Time{})
	if err != nil {
		return "", err
	}
	r, err := c.Traffic.GetAttack(ctx, req)
	if err == nil && r.GetIncident() == nil {
		return "", &client.NotFoundError{Text: "the attack has no incident yet: try again in a few seconds"}
	}
	return r.GetIncident().GetId(), err
}
