package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
)

// parsedValue is a pflag.Value with a custom parser, so that flags accept the same syntax as
// configuration files.
type parsedValue[T comparable] struct {
	value *T
	kind  string
	parse func(string) (T, error)
}

// Set implements pflag.Value.
func (f parsedValue[T]) Set(text string) (err error) {
	*f.value, err = f.parse(text)
	return err
}

// Type implements pflag.Value.
func (f parsedValue[T]) Type() string { return f.kind }

// String implements pflag.Value. It returns "" for the zero value, so that the help does not show
// it as a default.
func (f parsedValue[T]) String() string {
	var zero T
	if f.value == nil || *f.value == zero {
		return ""
	}
	return fmt.Sprint(*f.value)
}

// durationVar defines a duration flag that also accepts days, as in --lifetime 2d.
func durationVar(f *pflag.FlagSet, value *time.Duration, name string, byDefault time.Duration, usage string) {
	*value = byDefault
	f.Var(parsedValue[time.Duration]{value, "duration", spelling.Duration}, name, usage)
}

// measuredRateVar defines a flag for a traffic rate that is sent as a number, such as --bps 4.2G.
// The node cannot see the text, so the flag refuses an ambiguous one.
func measuredRateVar(f *pflag.FlagSet, value *float64, name string, unit spelling.Unit, usage string) {
	read := func(text string) (float64, error) {
		rate, err := spelling.Measured(text, unit)
		if _, hasSuffix := spelling.Number(text); hasSuffix == nil && strings.HasSuffix(name, "ps") {
			return rate, err // The name of the flag gives the unit.
		}
		return rate, cmp.Or(err, userinput.CheckRate(text, unit))
	}
	f.Var(parsedValue[float64]{value, "rate", read}, name, usage)
}

// printFlagWarning prints a warning about a flag, unless warning is empty.
func (a *app) printFlagWarning(flag, warning string) {
	if warning != "" {
		a.printNotice("warning: " + flag + " " + warning)
	}
}

// describeFlagError returns the message for a flag parsing error. It explains flags of unsupported
// features, and describes the expected value of a numeric or boolean flag.
func describeFlagError(err error) string {
	if flag, ok := errors.AsType[*pflag.NotExistError](err); ok && explainUnsupported(flag.GetSpecifiedName()) != "" {
		return err.Error() + ": " + explainUnsupported(flag.GetSpecifiedName())
	}
	bad, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return err.Error()
	}
	kind := bad.GetFlag().Value.Type()
	unsigned := strings.HasPrefix(kind, "uint")
	signed := strings.HasPrefix(kind, "int")
	// pflag's error does not say whether a number is too large for the flag.
	_, parseErr := strconv.ParseUint(bad.GetValue(), 0, 64)
	tooLarge := parseErr == nil || errors.Is(parseErr, strconv.ErrRange)
	_, floatErr := strconv.ParseFloat(bad.GetValue(), 64)
	var expected string
	switch {
	case kind == "bool":
		expected = "true or false"
	case kind == "float64" && errors.Is(floatErr, strconv.ErrRange):
		expected = "a number closer to 0"
	case kind == "float64":
		expected = "a number"
	case (signed || unsigned) && tooLarge:
		expected = "a smaller number"
	case unsigned:
		expected = "a whole number, 0 or more"
	case signed:
		expected = "a whole number"
	default:
		return err.Error()
	}
	return fmt.Sprintf("--%s %q is not valid; expected %s", bad.GetFlag().Name, bad.GetValue(), expected)
}

// markSelectorFlags guards the named flags, which select the objects that a command acts on,
// against two mistakes. It rejects an empty value, such as an unset shell variable, which would
// select everything. It also rejects a repeated string flag, which would silently keep only its
// last value.
func markSelectorFlags(c *cobra.Command, names ...string) {
	for _, name := range names {
		f := c.Flags().Lookup(name)
		f.Value = &selectorValue{Value: f.Value}
		if f.DefValue == "[]" {
			// Hide the empty default from the help. pflag does that only for its own value types.
			f.DefValue = ""
		}
	}
}

// selectorValue wraps a flag's value to reject an empty value, and a second value for a string
// flag.
type selectorValue struct {
	pflag.Value
	set bool
}

// Set implements pflag.Value.
func (f *selectorValue) Set(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("an empty value would select everything (unset shell variable?); omit the flag to select everything")
	case f.set && f.Type() == "string":
		return errors.New("the flag is given twice, but accepts only one value; combine the values or remove one")
	}
	f.set = true
	return f.Value.Set(text)
}
