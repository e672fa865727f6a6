package main

import (
	"context"
	_ "embed"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	inv "github.com/tidegate/tidegate/policy/inventory"
)

//go:embed defaults/policies.yaml
var defaultPolicies string

//go:embed defaults/cases.yaml
var defaultCases string

//go:embed defaults/example.yaml
var defaultExample string

//go:embed defaults/scrubber.yaml
var defaultScrubber string

const policyDefaultsLong = `Prints default policies: documents with an answer to every vector and the reason for each choice. Your own policies have
a higher priority. Apply the defaults yourself: without a policy every signal is only observed.

  tidegate policy defaults > defaults.yaml
  tidegate apply -f defaults.yaml

With --scrubber NAME a further policy diverts floods that no rule can tell from legitimate traffic.

Cases for an example inventory show what they do:

  tidegate policy defaults --cases > cases.yaml
  tidegate policy defaults --example > example.yaml
  tidegate policy test -f cases.yaml --inventory example.yaml --inventory defaults.yaml`

func (a *app) policyDefaultsCommand() *cobra.Command {
	var cases, example bool
	var scrubber string
	c := a.newCommand("defaults", "print default policies, with the reasons", policyDefaultsLong, exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if p.Format != output.Table {
				return &client.UsageError{Text: "the default policies are printed as YAML with comments only: leave out -o"}
			}
			text := defaultPolicies
			printsTestFile := cases || example
			switch {
			case cases && example:
				return &client.UsageError{Text: "--cases and --example are two files: print one after the other"}
			case scrubber != "" && (printsTestFile || !inv.IsName(scrubber)):
				return &client.UsageError{Text: "--scrubber takes the name of a Scrubber document, and goes with neither --cases nor --example"}
			case scrubber != "":
				text += strings.Replace(defaultScrubber, "NAME", strconv.Quote(scrubber), 1)
			case cases:
				text = defaultCases
			case example:
				text = defaultExample
			}
			_, err := io.WriteString(p.W, text)
			return err
		})
	c.Flags().StringVar(&scrubber, "scrubber", "", "add a policy that diverts inseparable floods to this scrubber")
	c.Flags().BoolVar(&cases, "cases", false, "print the cases that show what they do, for policy test")
	c.Flags().BoolVar(&example, "example", false, "print the inventory that the cases use")
	return c
}
