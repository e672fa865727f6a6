package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/internal/cli/client"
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

// DurationVar defines a duration flag that also accepts days, as in --lifetime 2d.
func DurationVar(f *pflag.FlagSet, value *time.Duration, name string, byDefault time.Duration, usage string) {
	*value = byDefault
	f.Var(parsedValue[time.Duration]{value, "duration", spelling.Duration}, name, usage)
}

// MeasuredRateVar defines a flag for a traffic rate that is sent as a number, such as --bps 4.2G.
// The node cannot see the text, so the flag refuses an ambiguous one.
func MeasuredRateVar(f *pflag.FlagSet, value *float64, name string, unit spelling.Unit, usage string) {
	read := func(text string) (float64, error) {
		rate, err := spelling.Measured(text, unit)
		if _, hasSuffix := spelling.Number(text); hasSuffix == nil && strings.HasSuffix(name, "ps") {
			return rate, err // The name of the flag gives the unit.
		}
		return rate, cmp.Or(err, userinput.CheckRate(text, unit))
	}
	f.Var(parsedValue[float64]{value, "rate", read}, name, usage)
}

// AcceptAllSpellings lets the numeric and Boolean flags in f accept the spellings that files accept,
// such as 10_000, 2,5, 90% and AS65001. A leading zero then does not select octal.
func AcceptAllSpellings(f *pflag.FlagSet) {
	f.VisitAll(func(flag *pflag.Flag) {
		var parse func(text string) (any, error)
		switch kind := flag.Value.Type(); {
		case kind == "bool":
			parse = func(text string) (any, error) { return spelling.Truth(text) }
		case kind == "uint32" && flag.Name == "asn":
			parse = func(text string) (any, error) { return spelling.ASN(text) }
		case kind == "float64" && flag.Name == "confidence":
			parse = func(text string) (any, error) { return spelling.Share(text) }
		case kind == "float64":
			parse = func(text string) (any, error) { return spelling.Number(text) }
		case slices.Contains([]string{"int", "int64", "uint16", "uint32", "uint64"}, kind):
			parse = func(text string) (any, error) { return spelling.Whole[uint64](text, 0, math.MaxUint64) }
		default:
			return
		}
		flag.Value = respelledValue{flag.Value, parse}
	})
}

// respelledValue passes the canonical spelling of a value to a flag. It passes other text unchanged,
// so that the flag reports the error.
type respelledValue struct {
	pflag.Value
	parse func(string) (any, error)
}

// Set implements pflag.Value.
func (f respelledValue) Set(text string) error {
	if value, err := f.parse(text); err == nil {
		text = fmt.Sprint(value)
	}
	return f.Value.Set(text)
}

// DescribeFlagError returns the message for a flag parsing error. It explains flags of unsupported
// features, and describes the expected value of a numeric or boolean flag.
func DescribeFlagError(err error) string {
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

// MarkSelectorFlags guards the named flags, which select the objects that a command acts on,
// against two mistakes. It rejects an empty value, such as an unset shell variable, which would
// select everything. It also rejects a repeated string flag, which would silently keep only its
// last value.
func MarkSelectorFlags(c *cobra.Command, names ...string) {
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

// AddBreakGlassFlag adds the --break-glass flag, which bypasses a required approval.
func AddBreakGlassFlag(c *cobra.Command, set *bool) {
	c.Flags().BoolVar(set, "break-glass", false,
		"bypass the required approval; every node logs this, and a mitigation ends after break_glass_lifetime")
}

// OptionalArg returns a validator that accepts zero or one positional argument.
func OptionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return ExactArgs(name)(cmd, args)
	}
}

// OptionalDuration converts d to a protobuf duration, and returns nil if d is zero.
func OptionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// FilterFormatNames lists the formats of access lists for a help text.
func FilterFormatNames() string {
	var names []string
	for _, f := range acl.Formats() {
		names = append(names, string(f))
	}
	return strings.Join(names[:len(names)-1], ", ") + " or " + names[len(names)-1]
}

// SplitCommaList splits s at commas, and omits spaces and empty items.
func SplitCommaList(s string) []string {
	var out []string
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			out = append(out, part)
		}
	}
	return out
}

// ValidateInterfaceName rejects a name that is empty, or contains characters that are not valid in
// an interface name or could end a line of the router's configuration.
func ValidateInterfaceName(flag, name string) error {
	isForbidden := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"'`;{}<>#!\\", r) }
	if name == "" || strings.ContainsFunc(name, isForbidden) {
		return &client.UsageError{Text: fmt.Sprintf("--%s: %q is not a valid interface name", flag, name)}
	}
	return nil
}

// AddConfigFlag adds the mandatory flag --config to c.
func AddConfigFlag(c *cobra.Command, file *string) {
	c.Flags().StringVarP(file, "config", "c", "", "the config file")
	RequireFlags(c, "config")
}

// TimeParser returns the parser for times on the command line, set to the current time in the user's
// time zone.
func (a *App) TimeParser() userinput.Clock {
	return userinput.Clock{Now: a.Now().In(cmp.Or(a.Location, time.UTC))}
}

// clockTolerance is how far in the future --since may lie, because a script may copy it from the
// output of a node whose clock is ahead.
const clockTolerance = time.Minute

// ParseTimeFlag parses the value of a time flag with the function parse, and returns the zero time
// if the value is empty. It refuses an ambiguous value and a --since in the future, and prints how
// an incomplete time such as "22:00" was interpreted. --until includes the day, month or year that
// it names.
func (a *App) ParseTimeFlag(flag, text string, parse func(string) (userinput.Time, error)) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := parse(text)
	if err != nil {
		return time.Time{}, &client.UsageError{Text: flag + " " + err.Error()}
	}
	switch flag {
	case "--until":
		t.At = cmp.Or(t.End, t.At)
	case "--end":
		t = t.AsEnd(text)
	}
	_, incomplete := spelling.Time(text, time.UTC)
	_, noDuration := spelling.Duration(text)
	switch {
	case t.Warning != "":
		return time.Time{}, &client.UsageError{Text: flag + ": " + t.Ambiguity().Error()}
	case flag == "--since" && t.At.After(a.Now().Add(clockTolerance)):
		return time.Time{}, &client.UsageError{Text: flag + " " + t.Interpretation(text) + ", which is in the future; write a past time, or a duration such as 24h"}
	case incomplete != nil && noDuration != nil && text != t.At.Format(userinput.Layout):
		a.PrintNotice(flag + " " + t.Interpretation(text))
	}
	return t.At, nil
}

// ParseSince parses the value of --since. For a duration of zero, it returns the zero time, which
// means no limit.
func (a *App) ParseSince(text string) (time.Time, error) {
	if MeansNoLimit(text) {
		return time.Time{}, nil
	}
	return a.ParseTimeFlag("--since", text, a.TimeParser().ParseTimeOrDuration)
}

// ParseSinceAsDuration parses the value of --since and returns how long ago that time is. It
// returns 0 if text is empty.
func (a *App) ParseSinceAsDuration(text string) (time.Duration, error) {
	clock := a.TimeParser()
	at, err := a.ParseTimeFlag("--since", text, clock.ParseTimeOrDuration)
	return clock.Now.Sub(cmp.Or(at, clock.Now)), err
}

// MeansNoLimit reports whether text is a duration of zero. "00:00:00" is not, because it may mean
// midnight.
func MeansNoLimit(text string) bool {
	d, err := spelling.Duration(text)
	return err == nil && d == 0 && !strings.Contains(text, ":")
}
