package daemon

import (
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// CheckFlowsArgs returns the error with which "tidegate flows" would reject the arguments or the
// files that they name. It resolves relative paths against dir, and ignores the global flags. The
// result caution describes a problem that can appear only while the collector runs.
func CheckFlowsArgs(args []string, dir string) (caution string, err error) {
	var o flowsFlags
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.ParseErrorsAllowlist.UnknownFlags = true
	o.addFlags(f)
	cli.AcceptAllSpellings(f)
	if err := f.Parse(args); err != nil {
		return "", err
	}
	for _, path := range []*string{&o.detection.configFile, &o.kafka.CAFile, &o.kafka.CertFile, &o.kafka.KeyFile, &o.kafka.PasswordFile} {
		*path = strict.ResolvePath(dir, *path)
	}
	if o.kafka.NeedsLoopback() {
		caution = "no flows are read from a Kafka broker that advertises an address beyond loopback; for such a broker, add --kafka-tls or --allow-plaintext"
	}
	return caution, o.parse()
}
