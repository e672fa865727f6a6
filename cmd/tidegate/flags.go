package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/userinput"
)

// spelled is a flag whose value is spelled as in files.
type spelled[T comparable] struct {
	value *T
	kind  string
	read  func(string) (T, error)
}

// Set implements pflag.Value.
func (f spelled[T]) Set(text string) (err error) {
	*f.value, err = f.read(text)
	return err
}

// Type implements pflag.Value.
func (f spelled[T]) Type() string { return f.kind }

// String implements pflag.Value. The zero value is no default worth telling.
func (f spelled[T]) String() string {
	var zero T
	if f.value == nil || *f.value == zero {
		return ""
	}
	return fmt.Sprint(*f.value)
}

// durationVar is a flag such as --lifetime 2d.
func durationVar(f *pflag.FlagSet, value *time.Duration, name string, byDefault time.Duration, usage string) {
	*value = byDefault
	f.Var(spelled[time.Duration]{value, "duration", spelling.Duration}, name, usage)
}

// measuredVar is a flag for a rate that was measured, such as --bps 4.2G.
func measuredVar(f *pflag.FlagSet, value *float64, name string, unit spelling.Unit, usage string) {
	read := func(text string) (float64, error) {
		_, hasSuffix := spelling.Number(text)
		if unitInName := strings.HasSuffix(name, "ps"); !unitInName || hasSuffix != nil {
			f.Lookup(name).Annotations = map[string][]string{doubtKey: {userinput.RateDoubt(text, unit)}}
		}
		return spelling.Measured(text, unit)
	}
	f.Var(spelled[float64]{value, "rate", read}, name, usage)
}

// doubtKey is the annotation of a flag whose value is ambiguous.
const doubtKey = "doubt"

// warnOfRate says how the flag is read if it is an ambiguous rate.
func (a *app) warnOfRate(f *pflag.Flag) {
	doubt := strings.Join(f.Annotations[doubtKey], "")
	if f.Name == "rate" { // a text, which the node reads
		doubt = userinput.RateDoubt(f.Value.String(), spelling.Anything)
	}
	a.warn("--"+f.Name, doubt)
}

// warn prints the doubt about a flag, if there is one.
func (a *app) warn(flag, doubt string) {
	if doubt != "" {
		a.notice("warning: " + flag + " " + doubt)
	}
}

// flagProblem says what is wrong with a flag, in other words than those of Go for numbers.
func flagProblem(err error) string {
	if flag, ok := errors.AsType[*pflag.NotExistError](err); ok && unsupported(flag.GetSpecifiedName()) != "" {
		return err.Error() + ": " + unsupported(flag.GetSpecifiedName())
	}
	bad, known := errors.AsType[*pflag.InvalidValueError](err)
	num, number := errors.AsType[*strconv.NumError](err)
	if !known || !number {
		return err.Error()
	}
	write := "a number"
	switch kind := bad.GetFlag().Value.Type(); {
	case kind == "bool":
		write = "true or false"
	case errors.Is(num, strconv.ErrRange):
		write = "a smaller number"
	case strings.HasPrefix(kind, "uint"):
		write = "a whole number, 0 or more"
	case strings.HasPrefix(kind, "int"):
		write = "a whole number"
	}
	return fmt.Sprintf("--%s %q cannot be read; write %s", bad.GetFlag().Name, bad.GetValue(), write)
}

// selects marks flags that say what is acted on. An empty text, as from a variable that is not set, would mean everything, and of two
// texts only the last would count: both are refused.
func selects(c *cobra.Command, names ...string) {
	for _, name := range names {
		f := c.Flags().Lookup(name)
		f.Value = &selecting{Value: f.Value}
		if f.DefValue == "[]" { // not worth telling; pflag knows that of its own types only
			f.DefValue = ""
		}
	}
}

type selecting struct {
	pflag.Value
	set bool
}

// Set implements pflag.Value.
func (f *selecting) Set(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("it is empty, and would mean everything; is a variable not set? leave the flag out if everything is meant")
	case f.set && f.Type() == "string":
		return errors.New("it is given twice, and only one counts; write both in one")
	}
	f.set = true
	return f.Value.Set(text)
}
