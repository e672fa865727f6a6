package output

import (
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Done prints the response to a write that describes its own result in a sentence.
func (p *Printer) Done(r interface {
	proto.Message
	GetText() string
	GetWrite() *pb.WriteInfo
},
) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}
