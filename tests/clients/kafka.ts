// Starts a real Kafka broker from the set `kafka` of scripts/setup-clients.sh. It creates topics on first use.
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Kafka } from '../it/lib/kafka.js';
import { freePort } from '../it/lib/ports.js';
import { eventually } from '../it/lib/random.js';
import { makeTempDir } from '../it/lib/server.js';
import { installed } from './example.js';

const javaOptions = (set: string) => ['-Xmx1g', '-XX:+UseSerialGC', '-cp', installed(set, 'lib/*')];

/** Runs a short Java program with the libraries of a set, and returns its output. */
export async function java(set: string, ...args: string[]): Promise<string> {
  const options = ['-XX:TieredStopAtLevel=1', ...javaOptions(set), ...args];
  return (await promisify(execFile)('java', options, { timeout: 300_000, maxBuffer: 1 << 26 })).stdout;
}

export class Broker extends Kafka {
  /** The address of a listener that accepts the user `app` with the password `secret`, using PLAIN or SCRAM. */
  saslAddress = '';
  private child?: ChildProcess;

  static async start(settings = ''): Promise<Broker> {
    const broker = new Broker(),
      dir = makeTempDir(),
      file = join(dir, 'server.properties');
    const controller = `127.0.0.1:${await freePort()}`,
      security = 'org.apache.kafka.common.security';
    broker.address = `127.0.0.1:${await freePort()}`;
    broker.saslAddress = `127.0.0.1:${await freePort()}`;
    writeFileSync(
      file,
      `
      process.roles=broker,controller
      node.id=1
      controller.quorum.voters=1@${controller}
      controller.listener.names=CONTROLLER
      listeners=PLAINTEXT://${broker.address},SASL://${broker.saslAddress},CONTROLLER://${controller}
      listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
      sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256
      listener.name.sasl.plain.sasl.jaas.config=${security}.plain.PlainLoginModule required user_app="secret";
      listener.name.sasl.scram-sha-256.sasl.jaas.config=${security}.scram.ScramLoginModule required;
      log.dirs=${dir}/log
      num.partitions=4
      offsets.topic.replication.factor=1
      transaction.state.log.replication.factor=1
      transaction.state.log.min.isr=1
      transaction.state.log.num.partitions=1
      ${settings}`,
    );
    await java(
      'kafka',
      'kafka.tools.StorageTool',
      'format',
      '-t',
      'a2FsYW1kYi10ZXN0cy0wMQ',
      '-c',
      file,
      '--add-scram',
      'SCRAM-SHA-256=[name=app,password=secret]',
    );
    broker.child = spawn('java', [...javaOptions('kafka'), 'kafka.Kafka', file], { stdio: 'ignore' });
    broker.child.unref();
    process.once('exit', () => broker.stop());
    await broker.createTopic('ready');
    return broker;
  }

  async createTopic(name: string): Promise<void> {
    await eventually(async () => assert.match(await this.kcat(['-L', '-t', name]), /partition 3, leader 1/));
  }

  /** Runs a command of KafkaTool.java. */
  async run(command: string, topic: string): Promise<void> {
    await java('kafka', join(import.meta.dirname, 'KafkaTool.java'), this.address, command, topic);
  }

  /** Deletes a topic, and creates it again. */
  async recreateTopic(name: string): Promise<void> {
    await this.run('delete', name);
    await this.createTopic(name);
  }

  stop(): void {
    this.child?.kill('SIGKILL');
  }
}
