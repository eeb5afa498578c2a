locals {
  client_ports = merge({ resp = 7001, http = 8001, thrift = 9001 }, var.redis_enabled ? { redis = 6379 } : {})
  peer_port    = 17001
  client_rules = { for pair in setproduct(keys(local.client_ports), var.client_cidrs) : join(" ", pair) => { port = local.client_ports[pair[0]], cidr = pair[1] } }
  targets      = { for pair in setproduct(keys(local.client_ports), [0, 1, 2]) : join(" ", pair) => { protocol = pair[0], node = pair[1] } }
}

resource "aws_security_group" "balancer" {
  name_prefix = "${var.name}-balancer-"
  description = "Evenkeel load balancer"
  vpc_id      = local.vpc_id
}

resource "aws_security_group" "node" {
  name_prefix = "${var.name}-node-"
  description = "Evenkeel nodes"
  vpc_id      = local.vpc_id
}

resource "aws_vpc_security_group_ingress_rule" "clients" {
  for_each          = local.client_rules
  description       = "Clients"
  security_group_id = aws_security_group.balancer.id
  cidr_ipv4         = each.value.cidr
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
}

resource "aws_vpc_security_group_egress_rule" "balancer" {
  for_each                     = local.client_ports
  description                  = "To the nodes"
  security_group_id            = aws_security_group.balancer.id
  referenced_security_group_id = aws_security_group.node.id
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
}

resource "aws_vpc_security_group_ingress_rule" "balancer" {
  for_each                     = local.client_ports
  description                  = "From the load balancer"
  security_group_id            = aws_security_group.node.id
  referenced_security_group_id = aws_security_group.balancer.id
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
}

resource "aws_vpc_security_group_ingress_rule" "direct" {
  for_each          = { for key, rule in local.client_rules : key => rule if contains([local.client_ports.resp, local.client_ports.http], rule.port) }
  description       = "Prometheus and the command-line tool, which reach each node"
  security_group_id = aws_security_group.node.id
  cidr_ipv4         = each.value.cidr
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
}

# Sentinel names the nodes, so its clients do not use the load balancer.
resource "aws_vpc_security_group_ingress_rule" "sentinel" {
  for_each          = { for pair in setproduct([6379, 26379], var.client_cidrs) : join(" ", pair) => { port = pair[0], cidr = pair[1] } if var.sentinel_enabled }
  description       = "Sentinel clients, which reach each node"
  security_group_id = aws_security_group.node.id
  cidr_ipv4         = each.value.cidr
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
}

resource "aws_vpc_security_group_ingress_rule" "peers" {
  description                  = "From other nodes"
  security_group_id            = aws_security_group.node.id
  referenced_security_group_id = aws_security_group.node.id
  ip_protocol                  = "tcp"
  from_port                    = local.peer_port
  to_port                      = local.peer_port
}

resource "aws_vpc_security_group_egress_rule" "peers" {
  description                  = "To other nodes"
  security_group_id            = aws_security_group.node.id
  referenced_security_group_id = aws_security_group.node.id
  ip_protocol                  = "tcp"
  from_port                    = local.peer_port
  to_port                      = local.peer_port
}

# The command-line tool on a node connects to every member.
resource "aws_vpc_security_group_ingress_rule" "tool" {
  description                  = "From other nodes"
  security_group_id            = aws_security_group.node.id
  referenced_security_group_id = aws_security_group.node.id
  ip_protocol                  = "tcp"
  from_port                    = local.client_ports.resp
  to_port                      = local.client_ports.resp
}

resource "aws_vpc_security_group_egress_rule" "tool" {
  description                  = "To other nodes"
  security_group_id            = aws_security_group.node.id
  referenced_security_group_id = aws_security_group.node.id
  ip_protocol                  = "tcp"
  from_port                    = local.client_ports.resp
  to_port                      = local.client_ports.resp
}

resource "aws_vpc_security_group_egress_rule" "services" {
  for_each          = toset(var.egress_cidrs)
  description       = "Log receivers and token issuers"
  security_group_id = aws_security_group.node.id
  cidr_ipv4         = each.value
  ip_protocol       = "-1"
}

resource "aws_vpc_security_group_egress_rule" "https" {
  description       = "The package and Secrets Manager"
  security_group_id = aws_security_group.node.id
  cidr_ipv4         = "0.0.0.0/0"
  ip_protocol       = "tcp"
  from_port         = 443
  to_port           = 443
}

# It passes TCP through, so TLS ends at the nodes.
resource "aws_lb" "cluster" {
  name                             = var.name
  load_balancer_type               = "network"
  internal                         = true
  subnets                          = var.subnet_ids
  security_groups                  = [aws_security_group.balancer.id]
  enable_cross_zone_load_balancing = true
}

resource "aws_lb_target_group" "cluster" {
  for_each             = local.client_ports
  name                 = "${var.name}-${each.key}"
  vpc_id               = local.vpc_id
  protocol             = "TCP"
  port                 = each.value
  deregistration_delay = 30

  # `node.shutdown_delay_ms` in ../setup-node must exceed interval x unhealthy_threshold.
  health_check {
    protocol            = "HTTPS"
    port                = local.client_ports.http
    path                = "/readyz?scope=node"
    interval            = 5
    timeout             = 3
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }
}

resource "aws_lb_target_group_attachment" "node" {
  for_each         = local.targets
  target_group_arn = aws_lb_target_group.cluster[each.value.protocol].arn
  target_id        = aws_instance.node[each.value.node].id
}

resource "aws_lb_listener" "cluster" {
  for_each          = local.client_ports
  load_balancer_arn = aws_lb.cluster.arn
  protocol          = "TCP"
  port              = each.value

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.cluster[each.key].arn
  }
}

resource "aws_route53_zone" "cluster" {
  name = var.domain

  vpc {
    vpc_id = local.vpc_id
  }
}

resource "aws_route53_record" "node" {
  count   = 3
  zone_id = aws_route53_zone.cluster.zone_id
  name    = "${local.nodes[count.index]}.${var.domain}"
  type    = "A"
  ttl     = 10
  records = [aws_instance.node[count.index].private_ip]
}

resource "aws_route53_record" "cluster" {
  zone_id = aws_route53_zone.cluster.zone_id
  name    = "cluster.${var.domain}"
  type    = "CNAME"
  ttl     = 60
  records = [aws_lb.cluster.dns_name]
}
