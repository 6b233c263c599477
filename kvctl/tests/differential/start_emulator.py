"""Starts the emulator like its launcher, with two of moto's answers about instances corrected to those of AWS."""

from typing import Any

import launcher
from moto.ec2.models.elastic_network_interfaces import NetworkInterface, NetworkInterfaceBackend

association: Any = vars(NetworkInterface)["association"]
modify: Any = NetworkInterfaceBackend.modify_network_interface_attribute


def modify_with_instance(ec2: Any, eni_id: str, *more: Any, **named: Any) -> None:
    """An instance's groups are those of its primary interface."""
    modify(ec2, eni_id, *more, **named)
    interface = ec2.get_network_interface(eni_id)
    if interface.instance and interface.instance.nics[0] is interface and interface._group_set:
        interface.instance.security_groups = list(interface._group_set)


NetworkInterfaceBackend.modify_network_interface_attribute = modify_with_instance  # type: ignore[method-assign, assignment]
# The provider takes even an empty association for a public address.
NetworkInterface.association = property(lambda one: association.fget(one) or None)  # type: ignore[method-assign, assignment]
launcher.main()
