# Applies two Active Record migrations, uses their models, dumps the schema, and reverts the migrations.
require 'active_record'

Dir.mkdir('migrate')
File.write('migrate/1_create_posts.rb', <<~RUBY)
  class CreatePosts < ActiveRecord::Migration[6.1]
    def change
      create_table(:authors) { |t| t.string :name, null: false, index: { unique: true } }
      create_table :posts do |t|
        t.references :author, foreign_key: { on_delete: :cascade }
        t.string :name, limit: 50, index: true
        t.decimal :price, precision: 6, scale: 2
        t.timestamps
      end
    end
  end
RUBY
File.write('migrate/2_add_details.rb', <<~RUBY)
  class AddDetails < ActiveRecord::Migration[6.1]
    def change
      add_column :posts, :details, :jsonb, default: {}, null: false
      rename_column :posts, :name, :title
      add_index :posts, :price, where: 'price IS NOT NULL', order: :desc
    end
  end
RUBY

ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))
ActiveRecord::Migration.verbose = false
migrations = ActiveRecord::MigrationContext.new('migrate', ActiveRecord::SchemaMigration)
2.times { migrations.migrate }

class Author < ActiveRecord::Base
  has_many :posts
end

class Post < ActiveRecord::Base
  belongs_to :author
end

ann = Author.create!(name: 'ann')
ann.posts.create!([{ title: 'Emma', price: 7.5, details: { pages: 400 } }, { title: 'Dune' }])
p Author.create_or_find_by!(name: 'ann').id
ann.with_lock { ann.posts.find_by!(title: 'Dune').update!(price: 10) }
p Post.where('details @> ?', { pages: 400 }.to_json).pluck(:title, :details)
p Post.joins(:author).group('authors.name').sum(:price)
ann.destroy!
p Post.count
schema = ActiveRecord::SchemaDumper.dump(ActiveRecord::Base.connection, StringIO.new).string
puts schema.lines.grep(/_table|^ +t\.|add_/)
migrations.migrate(0)
p ActiveRecord::Base.connection.tables.sort
